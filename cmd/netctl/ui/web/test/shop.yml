services:
  web:
    image: shoal/whoami
    ports: ["8080:80"]
    environment:
      GREETING: <img src=x onerror=alert(1)>
      DB_PASSWORD: hunter2
    deploy:
      replicas: 6
      labels:
        shoal.http.host: shop.example.com
        shoal.http.redirect: www.shop.example.com
        shoal.http.tls: internal
        shoal.allow.mode: watch
      update_config: { parallelism: 2, delay: 3s, monitor: 1s, order: start-first }
  db:
    image: shoal/whoami
    volumes: ["data:/data"]
    deploy:
      labels:
        shoal.allow.from: "web, worker:80, backup:5432"
  worker:
    image: busybox
    init: true
    dns: [127.0.0.1] # no query may leave the lab
    command:
      - sh
      - -c
      - |
        echo "<img src=x onerror=alert(2)> has started"
        while sleep 1; do
          wget -qO /dev/null http://web && wget -qO /dev/null http://db && echo "order $$((n=n+1)) is done"
          wget -qO /dev/null http://db:5432 2>/dev/null
          wget -qO /dev/null http://api.example.com. 2>/dev/null
        done
    deploy:
      mode: global
      labels:
        shoal.allow.to: none
  mail:
    image: busybox
    command: [sh, -c, 'echo "reading /etc/mail.conf"; echo "fatal: SMTP_HOST is not set"; exit 1']
  report:
    image: shoal/whoami
    deploy:
      placement: { constraints: [node.labels.disk == ssd] }
volumes:
  data:

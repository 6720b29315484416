version: "3.8"

services:
  prometheus:
    image: prom/prometheus:latest
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --rules.alert.resend-delay=2s
    ports: ["9090:9090"]
    networks: [monitoring]
    volumes: ["prometheus:/prometheus"]
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/rules.yml}
    secrets:
      - {source: scrape_password, uid: "65534", mode: 0400}

  alertmanager:
    image: prom/alertmanager:latest
    ports: ["9093:9093"]
    networks: [monitoring]
    volumes: ["alertmanager:/alertmanager"]
    secrets:
      - {source: alertmanager, target: /etc/alertmanager/alertmanager.yml, uid: "65534", gid: "65534", mode: 0400}
    deploy:
      placement:
        constraints: [node.role == manager]

  node-exporter:
    image: prom/node-exporter:latest
    hostname: "{{.Node.Hostname}}"
    networks: [monitoring]
    command:
      - --path.rootfs=/host
      - --path.procfs=/host/proc
      - --path.sysfs=/host/sys
      - --no-collector.systemd
      - --collector.textfile.directory=/etc/node-exporter/facts
      - --web.config.file=/etc/node-exporter/web.yml
    volumes: ["/:/host:ro,rslave"]
    configs:
      - {source: node, target: /etc/node-exporter/facts/node.prom}
      - {source: web, target: /etc/node-exporter/web.yml}
    deploy:
      mode: global

networks:
  monitoring:

volumes:
  prometheus:
  alertmanager:

configs:
  prometheus: {file: prometheus.yml}
  rules: {file: rules.yml}
  web: {file: web.yml}
  node: {file: node.prom, template_driver: golang}

secrets:
  scrape_password: {file: password}
  alertmanager: {file: alertmanager.yml}

services:
  web:
    image: shoal/whoami:latest
    ports: ["8080:80"]
    environment:
      REDIS_ADDR: db:6379
    deploy:
      replicas: 3
      labels:
        shoal.http.host: shop.example.com # serve port 80 of the tasks at this name
        shoal.http.tls: internal # get the certificate from the cluster's own CA
      update_config:
        order: start-first
        failure_action: rollback

  db:
    image: redis:7-alpine
    command: redis-server --appendonly yes --protected-mode no
    volumes: [data:/data]
    deploy:
      labels:
        shoal.volume: stay # run only on the node that has the data

volumes:
  data:

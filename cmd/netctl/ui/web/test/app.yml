services:
  web:
    image: shoal/whoami
    environment:
      GREETING: <img src=x onerror=alert(1)>
    volumes: ["data:/data"]
    secrets: [password]
    configs: [settings]
    deploy:
      placement: { constraints: [node.hostname == h2] }
      update_config: { monitor: 1ms }
volumes:
  data:
secrets:
  password: { file: shop.yml }
configs:
  settings: { content: "<img src=x onerror=alert(6)>" }

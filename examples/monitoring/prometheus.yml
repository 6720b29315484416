global:
  scrape_interval: 2s
  evaluation_interval: 2s

rule_files: [rules.yml]

alerting:
  alertmanagers:
    - dns_sd_configs:
        - {names: [tasks.alertmanager], type: A, port: 9093, refresh_interval: 2s}

scrape_configs:
  - job_name: node
    basic_auth: {username: prometheus, password_file: /run/secrets/scrape_password}
    dns_sd_configs:
      - {names: [tasks.node-exporter], type: A, port: 9100, refresh_interval: 2s}

# The workload of the soak test. It is a template for a value of the type release.
x-app: &app
  image: soak/app:v1
  volumes: ["{{.Journal}}:/journal"]

services:
  web:
    image: soak/app:{{.Image}}
    command: [web]
    environment: {TASK: '{{"{{.Task.ID}}"}}'}
    ports: ["8080:80"]
    secrets: [key]
    deploy:
      replicas: {{.Replicas}}
      restart_policy: {delay: 1s}
      update_config: {order: start-first, monitor: 1s, parallelism: 2}
      rollback_config: {order: start-first, monitor: 1s, parallelism: 2}
      labels:
        shoal.http.host: web.soak.test
        shoal.http.tls: internal
        shoal.allow.to: none
{{- range .Labels}}
        {{.}}
{{- end}}
  db:
    <<: *app
    command: [db]
    volumes: ["{{.Journal}}:/journal", "data:/data"]
    environment: {RELEASE: "{{.Database}}"}
    deploy:
      restart_policy: {delay: 1s}
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
      labels:
        shoal.allow.from: web:80
{{- if .Bound}}
        shoal.volume: stay
{{- end}}
  intruder:
    <<: *app
    command: [intruder]
    deploy:
      restart_policy: {delay: 1s}
      labels: {shoal.depends-on: db, shoal.failover.delay: 1s}
  idle:
    image: soak/app:v1
    command: [web]
    deploy:
      restart_policy: {delay: 1s}
      labels:
        shoal.http.host: idle.soak.test
        shoal.http.tls: internal
        shoal.scale: 0..1
        shoal.scale.requests: "100"
        shoal.scale.cooldown: 10s
  job:
    <<: *app
    command: [job]
    deploy:
      mode: replicated-job
      labels: {shoal.schedule: "@every 5s", shoal.schedule.overlap: replace, shoal.schedule.timezone: Europe/Berlin}
  agent:
    image: soak/app:v1
    command: [web]
    ports: ["8053:80/udp"]
    deploy:
      mode: global
      restart_policy: {delay: 1s}

networks:
  default: {attachable: true}
volumes:
  data:
secrets:
  key: {file: key.txt, labels: {shoal.rotate: "true"}}

# A database with a nightly backup. Both services stay with the volume, so the backup runs on the node that has the data.
#
#   netctl secret create restic_password password.txt
#   RESTIC_REPOSITORY=rest:https://backup.example.com/shop netctl stack deploy -c stack.yml shop
services:
  db:
    image: redis:7-alpine
    # Redis replaces its snapshot file atomically, so the file can be copied while Redis runs.
    command: redis-server --save 60 1
    volumes: [data:/data]
    deploy:
      labels:
        shoal.volume: stay

  backup:
    image: restic/restic:latest
    entrypoint: [sh, -ec]
    command:
      - |
        restic cat config >/dev/null 2>&1 || restic init
        restic backup /data
        restic forget --keep-daily 7 --keep-weekly 4 --prune
    hostname: "{{.Service.Name}}" # restic groups its snapshots by hostname
    environment:
      RESTIC_REPOSITORY: ${RESTIC_REPOSITORY:?set it to the URL of a repository outside the cluster}
      RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    secrets: [restic_password]
    volumes: [data:/data:ro]
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, delay: 1m, max_attempts: 3}
      labels:
        shoal.schedule: 0 3 * * *
        shoal.volume: stay

secrets:
  restic_password:
    external: true

volumes:
  data:

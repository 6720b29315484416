# Copies the automatic snapshots of every manager to a restic repository outside the cluster.
# Keep the repository's password outside the cluster too, because you need it when the cluster is lost.
#
#   export RESTIC_REPOSITORY=rest:https://backup.example.com/cluster RESTIC_PASSWORD_FILE=password.txt
#   restic init
#   netctl secret create restic_password password.txt
#   netctl stack deploy -c cluster.yml cluster
#
# To download the files to ./snapshots: restic restore latest --target .
# Managers upload concurrently, so the job does not lock the repository to remove old backups.
# To remove them: restic forget --keep-daily 14 --prune
services:
  backup:
    image: restic/restic:latest
    command: [backup, --exclude, "*.tmp", /snapshots]
    hostname: "{{.Node.Hostname}}"
    environment:
      RESTIC_REPOSITORY: ${RESTIC_REPOSITORY:?set it to the URL of a repository outside the cluster}
      RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    secrets: [restic_password]
    volumes: ["${SHOAL_STATE_DIR:-/var/lib/shoal}/snapshots:/snapshots:ro"]
    deploy:
      mode: global-job # A drained manager does not run the job.
      placement: {constraints: [node.role == manager]}
      restart_policy: {condition: on-failure, delay: 1m, max_attempts: 3}
      labels:
        shoal.schedule: "@hourly"

secrets:
  restic_password:
    external: true

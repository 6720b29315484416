# PostgreSQL with a nightly backup. A copy of a running database's files is not consistent, so one job writes a dump,
# and another job uploads the dump.
#
#   netctl secret create db_password db-password.txt
#   netctl secret create restic_password password.txt
#   RESTIC_REPOSITORY=rest:https://backup.example.com/orders netctl stack deploy -c postgres.yml orders
#
# To restore the database:
#
#   restic dump latest /dumps/db.dump > db.dump
#   netctl exec -i orders_db.1 pg_restore -U postgres -d postgres --clean --if-exists --single-transaction < db.dump
services:
  db:
    image: &postgres postgres:15
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: [data:/var/lib/postgresql/data]
    deploy:
      labels:
        shoal.volume: stay

  dump:
    image: *postgres # pg_dump must not be older than the server
    user: root
    entrypoint: [sh, -ec]
    command:
      - |
        export PGPASSWORD="$$(cat /run/secrets/db_password)"
        pg_dump --host db --username postgres --format custom --compress 0 --file /dumps/partial postgres
        mv /dumps/partial /dumps/db.dump
    secrets: [db_password]
    volumes: [dumps:/dumps]
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, delay: 1m, max_attempts: 3}
      labels:
        shoal.schedule: 0 2 * * *
        shoal.volume: stay

  backup:
    image: restic/restic:latest
    entrypoint: [sh, -ec]
    command:
      - |
        find /dumps/db.dump -mmin -1440 | grep -q . || { echo "no dump from the last 24 hours" >&2; exit 1; }
        restic cat config >/dev/null 2>&1 || restic init
        restic backup /dumps/db.dump
        restic forget --keep-daily 7 --keep-weekly 4 --prune
    hostname: "{{.Service.Name}}" # restic groups its snapshots by hostname
    environment:
      RESTIC_REPOSITORY: ${RESTIC_REPOSITORY:?set it to the URL of a repository outside the cluster}
      RESTIC_PASSWORD_FILE: /run/secrets/restic_password
    secrets: [restic_password]
    volumes: [dumps:/dumps:ro]
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, delay: 1m, max_attempts: 3}
      labels:
        shoal.schedule: 0 3 * * *
        shoal.volume: stay

secrets:
  db_password:
    external: true
  restic_password:
    external: true

volumes:
  data:
  dumps:

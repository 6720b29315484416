# An override for stack.yml that stores the database's files on the NFS server $SERVER. It runs only the database, and
# lets standalone containers attach to its network.
version: "3.7"

services:
  wordpress:
    deploy:
      replicas: 0

networks:
  wordpress:
    attachable: true

volumes:
  mysql:
    driver_opts:
      type: nfs
      device: ":/"
      o: "addr=${SERVER},nfsvers=4.2"

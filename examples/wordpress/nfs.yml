# Put over wordpress.yml: the database's files are on a server, and containers outside the stack may ask it.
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

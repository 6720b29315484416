version: "3.7"

services:
  wordpress:
    image: wordpress:latest
    ports:
      - "80:80"
    networks:
      - wordpress
    environment:
      WORDPRESS_DB_HOST: mysql:3306
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: wordpress
      WORDPRESS_DB_NAME: wordpress
    healthcheck:
      test: wget -qO - http://localhost
      interval: 2s
    deploy:
      replicas: 3

  mysql:
    image: mysql:8.0.18
    networks:
      - wordpress
    volumes:
      - mysql:/var/lib/mysql
    environment:
      MYSQL_ROOT_PASSWORD: somewordpress
      MYSQL_DATABASE: wordpress
      MYSQL_USER: wordpress
      MYSQL_PASSWORD: wordpress
    deploy:
      placement:
        constraints: [node.role == manager] # with several managers, pin the database to one: node.hostname == NAME

networks:
  wordpress:
    driver: overlay

volumes:
  mysql:

# Without IPVS dockerd has neither virtual IPs nor a routing mesh, so only "mesh" depends on them.
version: "3.8"
services:
  db:
    image: mysql:8.0.18
    environment: {MYSQL_DATABASE: shop, MYSQL_ROOT_PASSWORD_FILE: /run/secrets/password}
    secrets: [password]
    volumes: ["db:/var/lib/mysql"]
    networks: [back]
    ports: [{target: 3306, published: 3306, mode: host}]
    deploy: {endpoint_mode: dnsrr}
  api:
    image: box:1
    command: httpd -f -h /www
    init: true
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1"], interval: 1s, retries: 30}
    configs: [{source: page, target: /www/index.html}]
    networks: {back: {aliases: [backend]}}
    ports: [{target: 80, published: 8081, mode: host}]
    deploy: {endpoint_mode: dnsrr, replicas: 2, resources: {limits: {memory: 64M}}}
  web:
    image: shoal/whoami
    networks: [front]
    ports: [{target: 80, published: 8080, mode: host}, {target: 80, published: 8085, protocol: udp, mode: host}]
    deploy: {mode: global, endpoint_mode: dnsrr}
  mesh:
    image: shoal/whoami
    networks: [front]
    ports: ["8082:80"]
    deploy: {replicas: 2, restart_policy: {condition: on-failure}}
  files:
    image: box:1
    command: sh -c 'test -e /data/index.html || hostname >/data/index.html; exec httpd -f -h /data'
    init: true
    volumes: ["files:/data"]
    ports: [{target: 80, published: 8083, mode: host}]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.disk==ssd]}}
  agent:
    image: box:1
    command: sh -c 'echo started >>/state/starts; exec sleep 3600'
    init: true
    volumes: ["state:/state"]
    networks: [hostnet]
    deploy: {mode: global}
  worker:
    image: box:1
    command: sleep 3600
    init: true
    user: "7"
    environment: {TOKEN: in-the-environment}
    secrets: [{source: blob, target: key, uid: "7", mode: 0400}]
    networks: [back]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: ["node.id==${H2_ID}"]}}
networks:
  back: {ipam: {config: [{subnet: 10.91.64.0/24}]}}
  front: {}
  hostnet: {external: true, name: host}
volumes: {db: {}, files: {}, state: {}}
secrets:
  password: {external: true}
  blob: {external: true}
configs:
  page: {external: true}

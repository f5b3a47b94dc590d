# Three nodes with a volume each, reached from this machine only:
#
#   docker/build.sh && docker-compose -f docker/compose.yaml up -d
#   nats --server nats://127.0.0.1:4222 req es.config.write.put.orders ''
#   curl http://127.0.0.1:5222/v1/orders.read.all
#   curl http://127.0.0.1:8222/readyz
#
# Clients are told the addresses in QUORATE_CLIENT_ADVERTISE. For clients in containers beside these, leave it out.
x-node: &node
  image: ${QUORATE_IMAGE:-quorate:dev}
  restart: unless-stopped
  stop_grace_period: 30s
  environment: &environment
    QUORATE_DATA: /data
    QUORATE_EXPECT: "3"
    QUORATE_LISTEN: 0.0.0.0:4222
    QUORATE_CLUSTER_LISTEN: 0.0.0.0:6222
    QUORATE_RAFT_LISTEN: 0.0.0.0:7222
    QUORATE_HTTP: 0.0.0.0:8222
    QUORATE_CONSOLE_HOST: localhost,127.0.0.1
    QUORATE_API_LISTEN: 0.0.0.0:5222
    QUORATE_API_HOST: localhost,127.0.0.1,n1,n2,n3
    QUORATE_INSECURE: "true" # only this machine reaches the ports
  command: [server]
services:
  n1:
    <<: *node
    hostname: n1
    environment: { <<: *environment, QUORATE_NAME: n1, QUORATE_CLIENT_ADVERTISE: "127.0.0.1:${QUORATE_PORT_1:-4222}", QUORATE_JOIN: "n2:6222,n3:6222" }
    ports:
      - "127.0.0.1:${QUORATE_PORT_1:-4222}:4222"
      - "127.0.0.1:${QUORATE_API_PORT_1:-5222}:5222"
      - "127.0.0.1:${QUORATE_PAGE_PORT_1:-8222}:8222"
    volumes: ["n1:/data"]
  n2:
    <<: *node
    hostname: n2
    environment: { <<: *environment, QUORATE_NAME: n2, QUORATE_CLIENT_ADVERTISE: "127.0.0.1:${QUORATE_PORT_2:-4223}", QUORATE_JOIN: "n1:6222,n3:6222" }
    ports:
      - "127.0.0.1:${QUORATE_PORT_2:-4223}:4222"
      - "127.0.0.1:${QUORATE_API_PORT_2:-5223}:5222"
      - "127.0.0.1:${QUORATE_PAGE_PORT_2:-8223}:8222"
    volumes: ["n2:/data"]
  n3:
    <<: *node
    hostname: n3
    environment: { <<: *environment, QUORATE_NAME: n3, QUORATE_CLIENT_ADVERTISE: "127.0.0.1:${QUORATE_PORT_3:-4224}", QUORATE_JOIN: "n1:6222,n2:6222" }
    ports:
      - "127.0.0.1:${QUORATE_PORT_3:-4224}:4222"
      - "127.0.0.1:${QUORATE_API_PORT_3:-5224}:5222"
      - "127.0.0.1:${QUORATE_PAGE_PORT_3:-8224}:8222"
    volumes: ["n3:/data"]
volumes: { n1: {}, n2: {}, n3: {} }

# Three nodes with TLS, authentication and ACLs. Run ./setup.sh first. See README.md.
name: duolog

x-container: &container
  image: ${DUOLOG_IMAGE:-duolog:local}
  # No image is published. A registry's image of this name would be somebody else's.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging: { driver: json-file, options: { max-size: 20m, max-file: "5" } }

x-node: &node
  <<: *container
  # The image's default is an open development node.
  command: [start]
  depends_on:
    certificates: { condition: service_completed_successfully }
  restart: unless-stopped
  # A node sizes its caches and pools for three quarters of it. The page cache also counts towards it.
  mem_limit: ${NODE_MEMORY:-2g}
  # On SIGTERM, a node transfers leadership, waits for at most broker.shutdown_wait_max_ms, and flushes.
  stop_grace_period: 120s

# A node takes the id of the DUOLOG_NODES entry with its host name.
x-environment: &environment
  DUOLOG_CLUSTER_NAME: ${CLUSTER_NAME:-duolog}
  DUOLOG_NODES_0_ID: 0
  DUOLOG_NODES_0_HOST: duolog-0
  DUOLOG_NODES_0_KAFKA_PORT: 9092
  DUOLOG_NODES_0_ROCKETMQ_PORT: 8081
  DUOLOG_NODES_0_REMOTING_PORT: 9876
  DUOLOG_NODES_0_HTTP_PORT: 8090
  DUOLOG_NODES_0_GRPC_PORT: 7070
  DUOLOG_NODES_1_ID: 1
  DUOLOG_NODES_1_HOST: duolog-1
  DUOLOG_NODES_1_KAFKA_PORT: 9092
  DUOLOG_NODES_1_ROCKETMQ_PORT: 8081
  DUOLOG_NODES_1_REMOTING_PORT: 9876
  DUOLOG_NODES_1_HTTP_PORT: 8090
  DUOLOG_NODES_1_GRPC_PORT: 7070
  DUOLOG_NODES_2_ID: 2
  DUOLOG_NODES_2_HOST: duolog-2
  DUOLOG_NODES_2_KAFKA_PORT: 9092
  DUOLOG_NODES_2_ROCKETMQ_PORT: 8081
  DUOLOG_NODES_2_REMOTING_PORT: 9876
  DUOLOG_NODES_2_HTTP_PORT: 8090
  DUOLOG_NODES_2_GRPC_PORT: 7070
  # Containers on this network use the ports above. Other clients use these listeners, whose ports are published.
  DUOLOG_LISTENERS_0_NAME: external
  DUOLOG_LISTENERS_0_PROTOCOL: kafka
  DUOLOG_LISTENERS_0_ADDRESS: 0.0.0.0:19092
  DUOLOG_LISTENERS_1_NAME: external
  DUOLOG_LISTENERS_1_PROTOCOL: rocketmq
  DUOLOG_LISTENERS_1_ADDRESS: 0.0.0.0:18081
  DUOLOG_LISTENERS_2_NAME: external
  DUOLOG_LISTENERS_2_PROTOCOL: http
  DUOLOG_LISTENERS_2_ADDRESS: 0.0.0.0:18090
  # It has three ports per broker group.
  DUOLOG_LISTENERS_3_NAME: external
  DUOLOG_LISTENERS_3_PROTOCOL: remoting
  DUOLOG_LISTENERS_3_ADDRESS: 0.0.0.0:19876
  DUOLOG_TLS_CERTIFICATE_PATH: /etc/duolog/tls/node.crt
  DUOLOG_TLS_KEY_PATH: /etc/duolog/tls/node.key
  DUOLOG_TLS_CA_PATH: /etc/duolog/tls/ca.crt
  DUOLOG_AUTH_AUTHENTICATION_ENABLED: "true"
  DUOLOG_AUTH_AUTHORIZATION_ENABLED: "true"
  DUOLOG_AUTH_INIT_USER: admin
  DUOLOG_AUTH_INIT_USER_PASSWORD: ${ADMIN_PASSWORD:?run ./setup.sh}
  DUOLOG_AUTH_INIT_USER_SECRET: ${ADMIN_SIGNING_SECRET:?run ./setup.sh}
  DUOLOG_AUTH_SECRETS_KEY: ${SECRETS_KEY:?run ./setup.sh}
  DUOLOG_BUCKET_URL: ${BUCKET_URL:-file:///var/backups/duolog}
  DUOLOG_BUCKET_OPTIONS: ${BUCKET_OPTIONS:-}
  DUOLOG_BUCKET_RESTORE: ${BUCKET_RESTORE:-}
  # For `docker compose exec duolog-0 duolog …`.
  DUOLOG_CLIENT_TLS_CA: /etc/duolog/tls/ca.crt
  DUOLOG_CLIENT_TLS_CERT: /etc/duolog/tls/node.crt
  DUOLOG_CLIENT_TLS_KEY: /etc/duolog/tls/node.key
  DUOLOG_CLIENT_USERNAME: admin
  DUOLOG_CLIENT_PASSWORD: ${ADMIN_PASSWORD:?run ./setup.sh}

services:
  # Creates a CA once, and a new node certificate at every run. The nodes cannot read the CA's key.
  certificates:
    <<: *container
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    network_mode: none
    healthcheck: { disable: true }
    volumes: ["ca:/var/lib/duolog", "tls:/etc/duolog/tls"]
    entrypoint: [sh, -ec]
    command:
      - |
        cd /var/lib/duolog
        test -f ca.crt || duolog cert ca --dir .
        duolog cert node node --dir . --host duolog-0 --host duolog-1 --host duolog-2 \
          --host localhost --host 127.0.0.1 --host "${ADVERTISED_HOST:-127.0.0.1}"
        cp ca.crt node.crt node.key /etc/duolog/tls
        chmod a+rX /etc/duolog/tls /etc/duolog/tls/ca.crt

  duolog-0:
    <<: *node
    hostname: duolog-0
    environment:
      <<: *environment
      DUOLOG_LISTENERS_0_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:9092
      DUOLOG_LISTENERS_1_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8081
      DUOLOG_LISTENERS_2_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8090
      DUOLOG_LISTENERS_3_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:9876
    ports:
      - ${BIND_ADDRESS:-127.0.0.1}:9092:19092
      - ${BIND_ADDRESS:-127.0.0.1}:8081:18081
      - ${BIND_ADDRESS:-127.0.0.1}:8090:18090
      - ${BIND_ADDRESS:-127.0.0.1}:9876-9887:19876-19887
    volumes: ["data-0:/var/lib/duolog", "bucket:/var/backups/duolog", "tls:/etc/duolog/tls:ro"]

  duolog-1:
    <<: *node
    hostname: duolog-1
    environment:
      <<: *environment
      DUOLOG_LISTENERS_0_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:9192
      DUOLOG_LISTENERS_1_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8181
      DUOLOG_LISTENERS_2_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8190
      DUOLOG_LISTENERS_3_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:9976
    ports:
      - ${BIND_ADDRESS:-127.0.0.1}:9192:19092
      - ${BIND_ADDRESS:-127.0.0.1}:8181:18081
      - ${BIND_ADDRESS:-127.0.0.1}:8190:18090
      - ${BIND_ADDRESS:-127.0.0.1}:9976-9987:19876-19887
    volumes: ["data-1:/var/lib/duolog", "bucket:/var/backups/duolog", "tls:/etc/duolog/tls:ro"]

  duolog-2:
    <<: *node
    hostname: duolog-2
    environment:
      <<: *environment
      DUOLOG_LISTENERS_0_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:9292
      DUOLOG_LISTENERS_1_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8281
      DUOLOG_LISTENERS_2_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:8290
      DUOLOG_LISTENERS_3_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:10076
    ports:
      - ${BIND_ADDRESS:-127.0.0.1}:9292:19092
      - ${BIND_ADDRESS:-127.0.0.1}:8281:18081
      - ${BIND_ADDRESS:-127.0.0.1}:8290:18090
      - ${BIND_ADDRESS:-127.0.0.1}:10076-10087:19876-19887
    volumes: ["data-2:/var/lib/duolog", "bucket:/var/backups/duolog", "tls:/etc/duolog/tls:ro"]

volumes:
  ca:
  tls:
  bucket:
  data-0:
  data-1:
  data-2:

# One development node without TLS and authentication: docker compose -f dev.yaml up. See README.md.
name: duolog-dev

services:
  duolog:
    image: ${DUOLOG_IMAGE:-duolog:local}
    build: { context: ../.., dockerfile: deploy/Dockerfile }
    # No image is published. A registry's image of this name would be somebody else's.
    pull_policy: never
    # Without it, podman 4.3 kills the node at once.
    stop_grace_period: 30s
    # The node sizes its caches and pools for 512 MiB. The page cache also counts towards this limit.
    mem_limit: 1g
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    logging: { driver: json-file, options: { max-size: 20m, max-file: "5" } }
    # The default listeners advertise 127.0.0.1, for clients on the host. Other containers use these.
    environment:
      DUOLOG_LISTENERS_0_NAME: containers
      DUOLOG_LISTENERS_0_PROTOCOL: kafka
      DUOLOG_LISTENERS_0_ADDRESS: 0.0.0.0:19092
      DUOLOG_LISTENERS_0_ADVERTISED: duolog:19092
      DUOLOG_LISTENERS_0_ALLOW_INSECURE: "true"
      DUOLOG_LISTENERS_1_NAME: containers
      DUOLOG_LISTENERS_1_PROTOCOL: rocketmq
      DUOLOG_LISTENERS_1_ADDRESS: 0.0.0.0:18081
      DUOLOG_LISTENERS_1_ADVERTISED: duolog:18081
      DUOLOG_LISTENERS_1_ALLOW_INSECURE: "true"
      DUOLOG_LISTENERS_2_NAME: containers
      DUOLOG_LISTENERS_2_PROTOCOL: remoting
      DUOLOG_LISTENERS_2_ADDRESS: 0.0.0.0:19876
      DUOLOG_LISTENERS_2_ADVERTISED: duolog:19876
      DUOLOG_LISTENERS_2_ALLOW_INSECURE: "true"
    # Whoever reaches a port can read and change everything.
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:8081:8081
      - 127.0.0.1:8090:8090
      - 127.0.0.1:9876-9881:9876-9881
    volumes: ["data:/var/lib/duolog"]

volumes:
  data:

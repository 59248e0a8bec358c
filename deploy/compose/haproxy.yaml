# Adds a load balancer for classic RocketMQ clients to compose.yaml. See README.md.
x-node: &node
  environment:
    DUOLOG_LISTENERS_4_NAME: balanced
    DUOLOG_LISTENERS_4_PROTOCOL: remoting
    # Do not publish these ports: the nodes trust the client address in the PROXY protocol header.
    DUOLOG_LISTENERS_4_ADDRESS: 0.0.0.0:20876
    DUOLOG_LISTENERS_4_ADVERTISED: ${ADVERTISED_HOST:-127.0.0.1}:10876
    DUOLOG_LISTENERS_4_PROXY_PROTOCOL: "true"

services:
  duolog-0: *node
  duolog-1: *node
  duolog-2: *node

  haproxy:
    image: ${HAPROXY_IMAGE:-duolog-haproxy:local}
    build: ../haproxy
    pull_policy: never
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    logging: { driver: json-file, options: { max-size: 20m, max-file: "5" } }
    restart: unless-stopped
    depends_on:
      certificates: { condition: service_completed_successfully }
    environment:
      BIND: :10876-10887
      NODE_0: duolog-0:+10000
      NODE_1: duolog-1:+10000
      NODE_2: duolog-2:+10000
      CA_FILE: /etc/duolog/tls/ca.crt
      # A restarted container may get another address.
      FOLLOW_DNS: "yes"
    ports: ["${BIND_ADDRESS:-127.0.0.1}:10876-10887:10876-10887"]
    # Its user can read the CA's certificate, but not the node's key.
    volumes: ["tls:/etc/duolog/tls:ro"]

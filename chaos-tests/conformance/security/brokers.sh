# The brokers of the part `security`. Sourced by lib/brokers.sh. Wants the files of keys.py in $work/keys.
#
# Ports above a broker's first one, as in cluster.py: Kafka with client certificates + 4; Kafka behind a relay + 5, its relay + 6;
# Kafka with the PROXY protocol + 7, its relay + 8; RocketMQ with the PROXY protocol + 9, its relay + 10.
# Remoting + 60; without TLS + 70; with client certificates + 80.

# listener_toml NAME PROTOCOL PORT SETTING…
listener_toml() { printf '%s\n' "[[listeners]]" "name = '$1'" "protocol = '$2'" "address = '127.0.0.1:$3'" "${@:4}"; }

secure_toml() {
  local port keys=$work/keys
  port=$(kafka_port "$1")
  cat << EOF
[tls]
certificate_path = "$keys/node-$1.crt"
key_path = "$keys/node-$1.key"
ca_path = "$keys/ca.crt"
[auth]
authentication_enabled = true
authorization_enabled = true
init_user = "admin"
oauth_jwks_url = "file://$keys/jwks.json"
oauth_issuer = "https://issuer.example"
oauth_audience = "brokers"
[logging]
audit_path = "$work/audit-$1.log"
EOF
  listener_toml mutual kafka $((port + 4)) "authentication = 'certificate'"
  listener_toml outside kafka $((port + 5)) "advertised = '127.0.0.1:$((port + 6))'"
  listener_toml balanced kafka $((port + 7)) "advertised = '127.0.0.1:$((port + 8))'" "proxy_protocol = true"
  listener_toml balanced rocketmq $((port + 9)) "advertise_client_address = true" "proxy_protocol = true"
  listener_toml plaintext remoting $((port + 70)) "tls = false"
  listener_toml mutual remoting $((port + 80)) "authentication = 'certificate'"
}

# start_secure_duolog NODE_COUNT [VARIABLE=VALUE…]
start_secure_duolog() {
  local extra_toml=secure_toml http_scheme=https
  mkdir -p "$work/backups"
  start_duolog "$@" "CURL_CA_BUNDLE=$work/keys/ca.crt" "DUOLOG_BACKUP_DIR=$work/backups" DUOLOG_BROKER_GROUP_INITIAL_REBALANCE_DELAY_MS=0 \
    "DUOLOG_AUTH_INIT_USER_PASSWORD=$(< "$work/keys/admin.password")" "DUOLOG_AUTH_SECRETS_KEY=$(< "$work/keys/secrets.secret")" \
    "DUOLOG_AUTH_INIT_USER_SECRET=$(< "$work/keys/admin.secret")"
}

# start_secure_kafka PROPERTIES…: sets $kafka_sasl. Only kafka.sh and the broker itself use the plaintext listener.
start_secure_kafka() {
  local port=$((port_base + 300)) keys=$work/keys module=org.apache.kafka.common.security sasl=listener.name.sasl_ssl file users=
  local -x JAVA_TOOL_OPTIONS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://$keys/jwks.json
  kafka_sasl=127.0.0.1:$((port + 10))
  local listeners=PLAINTEXT://127.0.0.1:$port,SASL_SSL://$kafka_sasl,SSL://127.0.0.1:$((port + 14))
  for file in "$keys"/*.password; do users+=" user_$(basename "$file" .password)=\"$(< "$file")\""; done
  cat "$keys"/node-0.{key,crt} > "$keys/kafka.pem"
  running_kafka= start_kafka "$@" "listeners=$listeners,CONTROLLER://127.0.0.1:$((port + 1))" "advertised.listeners=$listeners" \
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer "super.users=User:ANONYMOUS;User:admin" \
    ssl.{key,trust}store.type=PEM "ssl.keystore.location=$keys/kafka.pem" "ssl.truststore.location=$keys/ca.crt" \
    listener.name.ssl.ssl.client.auth=required 'ssl.principal.mapping.rules=RULE:^CN=([^,]*).*$/$1/' \
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER \
    "$sasl.plain.sasl.jaas.config=$module.plain.PlainLoginModule required$users;" \
    "$sasl".scram-sha-{256,512}".sasl.jaas.config=$module.scram.ScramLoginModule required;" \
    "$sasl.oauthbearer.sasl.jaas.config=$module.oauthbearer.OAuthBearerLoginModule required;" \
    "$sasl.oauthbearer.sasl.server.callback.handler.class=$module.oauthbearer.OAuthBearerValidatorCallbackHandler" \
    "sasl.oauthbearer.jwks.endpoint.url=file://$keys/jwks.json" sasl.oauthbearer.expected.issuer=https://issuer.example \
    sasl.oauthbearer.expected.audience=brokers
}

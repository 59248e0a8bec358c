# Starts the broker that a part needs: Duolog, or with --peer the real one. Sourced by run.sh.
#
# Ports from $port_base: Duolog's three nodes + 0, 100 and 200; Kafka + 300; the Kafka that is mirrored + 350; Kafka Connect + 380;
# Kafka's SASL listener + 390; RocketMQ + 400.

. "$conformance/security/brokers.sh"

kafka_sh=$conformance/peers/kafka/kafka.sh
rocketmq_sh=$conformance/peers/rocketmq/rocketmq.sh
# The properties of the Kafka that this run has started, and whether it has started the other peers.
started_kafka=
started_source_kafka=
started_rocketmq=

kafka_peer() { KAFKA_CLUSTER=conformance-$port_base KAFKA_BASE_PORT=$((port_base + 300)) "$kafka_sh" "$@"; }
source_kafka_peer() { KAFKA_CLUSTER=conformance-source-$port_base KAFKA_BASE_PORT=$((port_base + 350)) "$kafka_sh" "$@"; }
rocketmq_peer() { ROCKETMQ_CLUSTER=conformance-$port_base ROCKETMQ_BASE_PORT=$((port_base + 400)) "$rocketmq_sh" "$@"; }

# start_duolog NODE_COUNT [VARIABLE=VALUE…]: a new cluster in $work.
start_duolog() {
  local -x DUOLOG_LOG_SEGMENT_SIZE_BYTES=$((64 << 20)) "${@:2}"
  mapfile -t node_ids < <(seq 0 $(($1 - 1)))
  start_cluster || exit 2
  # Leadership transfers follow the start, and some tests expect fixed leaders. The metrics of a secured node need a login.
  [ "${http_scheme:-}" = https ] || wait_until 60 all_nodes_lead || cannot "a node leads no broker group after a minute"
}

all_nodes_lead() {
  local node
  for node in "${node_ids[@]}"; do
    curl -sf "http://127.0.0.1:$(http_port "$node")/metrics" | grep '^duolog_broker_group_leader{.*} 1' > /dev/null || return 1
  done
}

# A panic, or a node that has exited, fails the part.
stop_duolog() {
  local dir
  [ -n "$cluster_pid" ] || return 0
  node_problems >> "$work/node-problems"
  stop_cluster
  # The logs are kept. The next cluster of the part may have another size.
  for dir in "$work"/node-?; do cat "$dir/duolog.log" >> "$dir.log"; done
  rm -rf "$work"/node-? "$work/node-count"
}

# start_kafka PROPERTIES…: sets $kafka. A Kafka that already runs with these properties is kept.
start_kafka() {
  local properties
  kafka=${running_kafka:-127.0.0.1:$((port_base + 300))}
  properties=$(printf '%s\n' "num.partitions=4" "$@")
  [[ -z $running_kafka && $started_kafka != "$properties" ]] || return 0
  stop_peers
  started_kafka=$properties
  KAFKA_EXTRA=$properties kafka_peer start 1 || exit 2
}

# The Kafka that MirrorMaker copies from.
start_source_kafka() {
  started_source_kafka=yes
  source_kafka_peer start 1 || exit 2
}

sasl_toml() { listener_toml sasl kafka $(($(kafka_port "$1") + 4)) "authentication = 'credentials'"; }

# Sets $kafka and $kafka_sasl. The users are admin (PLAIN) and scram (SCRAM), with the passwords admin-secret and scram-secret.
use_kafka_for_suites() {
  local port=$((port_base + 300)) module=org.apache.kafka.common.security mechanism user before=$started_kafka
  if [ $target = duolog ]; then
    extra_toml=sasl_toml start_duolog "$node_count"
    kafka=$bootstrap kafka_sasl=127.0.0.1:$((port_base + 4))
    for user in admin scram; do
      "$binary" user create $user --new-password $user-secret -b "127.0.0.1:$(http_port 0)" > /dev/null || exit 2
    done
    return
  fi
  kafka_sasl=127.0.0.1:$((port_base + 390))
  start_kafka authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer "super.users=User:ANONYMOUS" \
    "listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1)),SASL_PLAINTEXT://$kafka_sasl" \
    "advertised.listeners=PLAINTEXT://127.0.0.1:$port,SASL_PLAINTEXT://$kafka_sasl" \
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512 \
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=$module.plain.PlainLoginModule required user_admin=\"admin-secret\";" \
    listener.name.sasl_plaintext.scram-sha-{256,512}".sasl.jaas.config=$module.scram.ScramLoginModule required;"
  [ "$before" != "$started_kafka" ] || return 0
  for mechanism in SCRAM-SHA-256 SCRAM-SHA-512; do
    kafka_peer tool kafka.admin.ConfigCommand --bootstrap-server "$kafka" --alter --entity-type users --entity-name scram \
      --add-config "$mechanism=[password=scram-secret]" > /dev/null || exit 2
  done
}

# Sets $kafka: a broker that applies retention every 2 s and keeps committed offsets for a minute.
use_kafka_for_cases() {
  if [ $target = duolog ]; then
    start_duolog "$node_count" DUOLOG_BROKER_RETENTION_CHECK_INTERVAL_MS=2000 DUOLOG_BROKER_OFFSETS_RETENTION_MS=60000 \
      DUOLOG_BROKER_OFFSETS_RETENTION_CHECK_INTERVAL_MS=3000
    kafka=$bootstrap
  else
    start_kafka log.retention.check.interval.ms=2000 log.initial.task.delay.ms=1000 offsets.retention.minutes=1 \
      offsets.retention.check.interval.ms=3000
  fi
}

# relay_listeners NODE: two RocketMQ listeners whose routes repeat the client's address. The second expects the PROXY protocol.
relay_listeners() {
  listener_toml relay rocketmq $(($(kafka_port "$1") + 20)) "advertise_client_address = true"
  listener_toml proxy rocketmq $(($(kafka_port "$1") + 21)) "advertise_client_address = true" "proxy_protocol = true"
}

# Sets $rocketmq (gRPC) and $name_server, and exports $REMOTING (the namesrvAddr of classic clients) and what lib/provision.sh needs.
use_rocketmq() {
  export PROVISION=$conformance/lib/provision.sh
  if [ $target = duolog ]; then
    start_duolog "$node_count" extra_toml=relay_listeners
    export RELAY_ENDPOINT=127.0.0.1:$((port_base + 20)) PROXY_PROTOCOL_ENDPOINT=127.0.0.1:$((port_base + 21))
    rocketmq=127.0.0.1:$(rocketmq_port 0)
    export PROVISION_BINARY=$binary PROVISION_BOOTSTRAP=$bootstrap
    return
  fi
  rocketmq=${running_rocketmq:-127.0.0.1:$((port_base + 400))}
  name_server=${running_name_server:-127.0.0.1:$((port_base + 401))}
  export ROCKETMQ_NAME_SERVER=$name_server REMOTING=$name_server
  [[ -z $running_rocketmq && -z $started_rocketmq ]] || return 0
  stop_peers
  started_rocketmq=yes
  # Only a proxy in a process of its own puts the address that the client used into routes. Fast failure would reject sends on a busy machine.
  ROCKETMQ_EXTRA=$(printf '%s\n' enablePropertyFilter=true autoCreateTopicEnable=true brokerFastFailureEnable=false) \
    ROCKETMQ_PROXY=cluster ROCKETMQ_HEAP=512m rocketmq_peer start 1 || exit 2
}

stop_peers() {
  [ -z "$started_kafka" ] || kafka_peer stop
  [ -z "$started_rocketmq" ] || rocketmq_peer stop
  [ -z "$started_source_kafka" ] || source_kafka_peer stop
  started_kafka= started_rocketmq= started_source_kafka=
}

stop_brokers() {
  stop_cluster
  stop_peers
}

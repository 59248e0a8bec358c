#!/usr/bin/env bash
# Runs Apache Kafka on loopback, and Kafka's own tools against any broker.
#
#   kafka.sh install              fetches the broker and the tools with Maven
#   kafka.sh distribution         fetches the jars of the broker and Kafka Streams, and prints their directory
#   kafka.sh start 1|3            starts an empty cluster of 1 or 3 nodes and waits until all of them serve
#   kafka.sh prepare 1|3          only formats its storage, for launch-node
#   kafka.sh settle               waits until all running nodes are registered
#   kafka.sh stop                 stops it and deletes its data
#   kafka.sh bootstrap            prints its bootstrap servers
#   kafka.sh pids                 prints "node-ID PID" for each running node
#   kafka.sh kill-node ID         kills a node with SIGKILL
#   kafka.sh start-node ID        restarts a killed node
#   kafka.sh launch-node ID       the same, without waiting until it serves
#   kafka.sh add-node ID          adds a broker to a cluster of ID nodes without TLS
#   kafka.sh directory            prints the directory of the cluster's data
#   kafka.sh tool CLASS ARGS…     runs an administration tool, such as org.apache.kafka.tools.TopicCommand
#   kafka.sh load CLASS ARGS…     runs a tool for a benchmark
#   kafka.sh mirror-maker ARGS…   fetches MirrorMaker 2, and runs `java ARGS…` with its jars
#
#   PEERS_DIR         where jars and data are kept; default ~/.cache/broker-peers
#   KAFKA_CLUSTER     the cluster's name; clusters of different names and ports can run side by side
#   KAFKA_CLUSTERS_DIR  another place for the data
#   KAFKA_BASE_PORT   node ID serves clients on this port + 10 ID (ids start at 0), and controllers on the next; default 19092
#   KAFKA_HEAP        the heap of a node; default 1g
#   KAFKA_EXTRA       more broker properties for `start`, one per line
#   KAFKA_SECURITY    a directory like that of `cargo xtask up --secure`: clients then use TLS and SCRAM, and brokers mutual TLS
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib.sh"

broker_version=4.4.0
tools_version=4.3.2
broker_libs=$peers_dir/kafka/libs/broker-$broker_version
tools_libs=$peers_dir/kafka/libs/tools-$tools_version
run=${KAFKA_CLUSTERS_DIR:-$peers_dir/kafka/clusters}/${KAFKA_CLUSTER:-default}
logging=-Dlog4j2.configurationFile=$here/log4j2.yaml

install() {
  fetch "$here/pom.xml" "$broker_libs" "-Dkafka.version=$broker_version"
  fetch "$here/pom.xml" "$tools_libs" "-Dkafka.version=$tools_version" -P tools
}

distribution() {
  local libs=$peers_dir/kafka/libs/distribution-$broker_version
  fetch "$here/pom.xml" "$libs" "-Dkafka.version=$broker_version" -P streams
  echo "$libs"
}

mirror_maker() {
  local libs=$peers_dir/kafka/libs/mirror-$tools_version
  fetch "$here/pom.xml" "$libs" "-Dkafka.version=$tools_version" -P mirror < /dev/null
  exec java -Xms2g -Xmx2g -XX:+UseParallelGC "$logging" -Dlog.level=ERROR -cp "$libs/*" "$@"
}

ids() { seq 0 $(($1 - 1)); }
port() { echo $((${KAFKA_BASE_PORT:-19092} + 10 * $1)); }

bootstrap() { cat "$run/bootstrap" 2> /dev/null || die "no cluster was started in $run"; }

# properties ID NODE_COUNT
properties() {
  local id voters=() min_isr=$(($2 / 2 + 1))
  for id in $(ids "$2"); do voters+=("$id@127.0.0.1:$(($(port "$id") + 1))"); done
  cat << EOF
process.roles=broker,controller
node.id=$1
controller.quorum.voters=$(IFS=,; echo "${voters[*]}")
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT
listeners=PLAINTEXT://127.0.0.1:$(port "$1"),CONTROLLER://127.0.0.1:$(($(port "$1") + 1))
advertised.listeners=PLAINTEXT://127.0.0.1:$(port "$1")
log.dirs=$run/node-$1/data
default.replication.factor=$2
min.insync.replicas=$min_isr
offsets.topic.replication.factor=$2
offsets.topic.num.partitions=8
transaction.state.log.replication.factor=$2
transaction.state.log.min.isr=$min_isr
transaction.state.log.num.partitions=8
share.coordinator.state.topic.replication.factor=$2
share.coordinator.state.topic.min.isr=$min_isr
share.coordinator.state.topic.num.partitions=8
group.initial.rebalance.delay.ms=0
${KAFKA_EXTRA:-}
EOF
  [[ -z ${KAFKA_SECURITY:-} ]] || cat << EOF
listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT,BROKER:SSL
listeners=CLIENT://127.0.0.1:$(port "$1"),CONTROLLER://127.0.0.1:$(($(port "$1") + 1)),BROKER://127.0.0.1:$(($(port "$1") + 2))
advertised.listeners=CLIENT://127.0.0.1:$(port "$1"),BROKER://127.0.0.1:$(($(port "$1") + 2))
inter.broker.listener.name=BROKER
listener.name.broker.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.client.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location=$run/node.pem
ssl.truststore.type=PEM
ssl.truststore.location=$KAFKA_SECURITY/ca.crt
EOF
}

# The options are those of Kafka's own kafka-run-class.sh.
launch_node() {
  launch "node-$1" java "-Xms${KAFKA_HEAP:-1g}" "-Xmx${KAFKA_HEAP:-1g}" -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
    -XX:+ExplicitGCInvokesConcurrent "$logging" -Dlog.level=INFO -cp "$broker_libs/*" kafka.Kafka server.properties
}

# A node listens before it is registered and unfenced; only then do the others list it.
all_are_listed() {
  local listed
  listed=$(tool org.apache.kafka.tools.BrokerApiVersionsCommand --bootstrap-server "$(bootstrap)" 2> /dev/null | grep -c '(id: ')
  ((listed >= $(pids | wc -l)))
}

wait_for_nodes() {
  local id
  for id in "$@"; do wait_until "the port of node $id" listens "node-$id" "$(port "$id")"; done
  wait_until "the registration of all nodes" all_are_listed
}

# format ID CLUSTER_ID OPTIONS…
format() {
  java -Xmx256m $quick_jvm "$logging" -Dlog.level=WARN -cp "$broker_libs/*" kafka.tools.StorageTool format \
    --cluster-id "$2" --config "$run/node-$1/server.properties" "${@:3}" > /dev/null
}

prepare() {
  local id cluster_id users=()
  [[ ${1:-} == [13] ]] || die "start takes the number of nodes: 1 or 3"
  install
  stop
  cluster_id=$(od -An -N11 -tx1 /dev/urandom | tr -d ' \n')
  if [[ -n ${KAFKA_SECURITY:-} ]]; then
    mkdir -p "$run"
    cat "$KAFKA_SECURITY"/node.{key,crt} > "$run/node.pem"
    users=(--add-scram "SCRAM-SHA-256=[name=admin,password=$(cat "$KAFKA_SECURITY/password")]")
  fi
  for id in $(ids "$1"); do
    ! is_listening "$(port "$id")" || die "port $(port "$id") is in use; KAFKA_BASE_PORT moves the cluster"
    mkdir -p "$run/node-$id"
    properties "$id" "$1" > "$run/node-$id/server.properties"
    format "$id" "$cluster_id" "${users[@]}"
  done
  for id in $(ids "$1"); do echo "127.0.0.1:$(port "$id")"; done | paste -sd , > "$run/bootstrap"
}

start() {
  local id
  prepare "$@"
  for id in $(ids "$1"); do launch_node "$id"; done
  wait_for_nodes $(ids "$1")
}

# Later properties replace earlier ones.
add_node() {
  mkdir "$run/node-$1"
  KAFKA_EXTRA="process.roles=broker
listeners=PLAINTEXT://127.0.0.1:$(port "$1")" properties "$1" "$1" > "$run/node-$1/server.properties"
  format "$1" "$(sed -n 's/^cluster.id=//p' "$run/node-0/data/meta.properties")"
  start_node "$1"
}

start_node() {
  ! pid_of "node-$1" > /dev/null || die "node $1 is running"
  launch_node "$1"
  wait_for_nodes "$1"
}

tool_jvm=(-Xmx512m "$logging" -Dlog.level=WARN -cp "$tools_libs/*")
login=(${KAFKA_SECURITY:+--command-config "$KAFKA_SECURITY/client.properties"})
tool() { java $quick_jvm "${tool_jvm[@]}" "$@" "${login[@]}"; }

case ${1:-} in
  install | distribution | prepare | start | stop | bootstrap | pids) "$@" ;;
  settle) wait_until "the registration of all nodes" all_are_listed ;;
  kill-node) kill -KILL "$(pid_of "node-${2:?kill-node takes a node id}")" ;;
  start-node) start_node "${2:?start-node takes a node id}" ;;
  launch-node) launch_node "${2:?launch-node takes a node id}" ;;
  add-node) add_node "${2:?add-node takes a node id}" ;;
  directory) echo "$run" ;;
  tool) exec java $quick_jvm "${tool_jvm[@]}" "${@:2}" "${login[@]}" ;;
  load) exec java -XX:+UseG1GC "${tool_jvm[@]}" "${@:2}" "${login[@]}" ;;
  mirror-maker) mirror_maker "${@:2}" ;;
  *) usage >&2 && exit 2 ;;
esac

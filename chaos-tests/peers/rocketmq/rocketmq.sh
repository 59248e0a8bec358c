#!/usr/bin/env bash
# Runs Apache RocketMQ on loopback, and programs on its Java clients against any broker.
#
#   rocketmq.sh install            fetches the servers and the clients with Maven, and compiles Setup.java and bench/load/rocketmq
#   rocketmq.sh start 1|2|3        starts an empty cluster of 1 to 3 brokers; two are separate masters, and three replicate under a controller
#   rocketmq.sh settle             waits until all replicas are in sync
#   rocketmq.sh restart-brokers    starts those of three brokers that have exited, and waits until all replicas are in sync
#   rocketmq.sh stop               stops it and deletes its data
#   rocketmq.sh pids               prints "NAME PID" for each running process
#   rocketmq.sh master             prints the process id of the master
#   rocketmq.sh setup              creates or changes topics and groups; Setup.java describes the input
#   rocketmq.sh mqadmin ARGS…      runs mqadmin
#   rocketmq.sh grpc ARGS…         runs java with the gRPC client; `grpc Load` is the load tool, see Load.java
#   rocketmq.sh classic ARGS…      runs java with the classic client and the administration API
#   rocketmq.sh classic-4 ARGS…    the same with version 4.9
#   rocketmq.sh classic-load       the load tool on the classic client, see ClassicLoad.java
#
#   PEERS_DIR              where jars and data are kept; default ~/.cache/broker-peers
#   ROCKETMQ_CLUSTER       the cluster's name; clusters of different names and ports can run side by side
#   ROCKETMQ_BASE_PORT     the gRPC port; the name server has the next, and the cluster uses 32 ports in all; default 18081
#   ROCKETMQ_NAME_SERVER   HOST:PORT for `setup` on a cluster that this script has not started
# For `start`:
#   ROCKETMQ_FLUSH         ASYNC_FLUSH (default) or SYNC_FLUSH
#   ROCKETMQ_PROXY         local (in the broker's process; default with one broker), cluster (a separate process) or none
#   ROCKETMQ_HEAP          of each broker and of the proxy; default 1g
#   ROCKETMQ_EXTRA         more broker properties, one per line
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib.sh"

server_version=5.5.0
grpc_client_version=5.2.0
classic_4_version=4.9.8
root=$peers_dir/rocketmq
server_libs=$root/libs/server-$server_version
grpc_libs=$root/libs/grpc-$grpc_client_version
classic_4_libs=$root/libs/tools-$classic_4_version
loads=$here/../../bench/load/rocketmq
classes=$root/classes/$(cat "$here"/*.java "$loads"/*.java | cksum | tr ' ' -)
run=$root/clusters/${ROCKETMQ_CLUSTER:-default}

grpc_port=${ROCKETMQ_BASE_PORT:-18081}
name_server_port=$((grpc_port + 1))
controller_port=$((grpc_port + 2))
proxy_remoting_port=$((grpc_port + 3))
name_server=${ROCKETMQ_NAME_SERVER:-127.0.0.1:$name_server_port}
# A broker also listens two ports below and one above.
broker_port() { echo $((grpc_port + 10 + 10 * $1)); }

jvm=(-XX:MaxDirectMemorySize=2g -XX:-UsePerfData
  --add-opens=java.base/{java.lang,java.nio,java.util,sun.nio.ch,jdk.internal.ref,jdk.internal.misc}=ALL-UNNAMED)
# The clients write logs and offsets below the home directory.
client_jvm=("${jvm[@]}" "-Duser.home=$root/client-home")
load_jvm=(-Xms1g -Xmx1g -XX:+UseG1GC "${client_jvm[@]}")

install() {
  fetch "$here/pom.xml" "$server_libs" -P server "-Drocketmq.version=$server_version"
  fetch "$here/pom.xml" "$grpc_libs" -P grpc "-Drocketmq.version=$grpc_client_version"
  fetch "$here/pom.xml" "$classic_4_libs" -P tools "-Drocketmq.version=$classic_4_version"
  [ ! -e "$classes/.complete" ] || return 0
  javac -proc:none -cp "$server_libs/*" -d "$classes" "$here/Setup.java" "$loads"/{ClassicLoad,ClassicTransactions,LoadRun,LoadSender}.java
  javac -proc:none -cp "$grpc_libs/*" -d "$classes" "$loads"/{Load,LoadRun,LoadSender}.java
  touch "$classes/.complete"
}

classic() { java -Xmx400m $quick_jvm "${client_jvm[@]}" -cp "$classes:$server_libs/*" "$@"; }

mqadmin() { classic "-Drocketmq.home.dir=$root" org.apache.rocketmq.tools.command.MQAdminStartup "$@" 2> /dev/null; }

# launch_server NAME HEAP CLASS ARGUMENTS…
launch_server() {
  local dir=$run/$1
  ROCKETMQ_HOME=$dir NAMESRV_ADDR=$name_server launch "$1" java "-Xms$2" "-Xmx$2" -XX:+UseG1GC "${jvm[@]}" \
    "-Duser.home=$dir" "-Drocketmq.home.dir=$dir" "-Djava.io.tmpdir=$dir" -cp "$server_libs/*" "org.apache.rocketmq.$3" "${@:4}"
}

# name_server_properties BROKER_COUNT
name_server_properties() {
  echo "listenPort=$name_server_port"
  echo "bindAddress=127.0.0.1"
  (($1 < 3)) || cat << EOF
enableControllerInNamesrv=true
controllerDLegerGroup=group1
controllerDLegerPeers=n0-127.0.0.1:$controller_port
controllerDLegerSelfId=n0
controllerStorePath=$run/name-server/controller
EOF
}

# broker_properties INDEX BROKER_COUNT. With three brokers, an acknowledgement waits for all in-sync replicas.
broker_properties() {
  cat << EOF
brokerClusterName=DefaultCluster
brokerName=broker-$( (($1 == 1 && $2 == 2)) && echo b || echo a)
listenPort=$(broker_port "$1")
haListenPort=$(($(broker_port "$1") + 1))
brokerIP1=127.0.0.1
brokerIP2=127.0.0.1
bindAddress=127.0.0.1
namesrvAddr=$name_server
storePathRootDir=$run/broker-$1/store
storePathCommitLog=$run/broker-$1/store/commitlog
flushDiskType=${ROCKETMQ_FLUSH:-ASYNC_FLUSH}
autoCreateTopicEnable=false
recallMessageEnable=true
EOF
  (($2 < 3)) || cat << EOF
brokerId=-1
brokerRole=SLAVE
enableControllerMode=true
controllerAddr=127.0.0.1:$controller_port
totalReplicas=3
allAckInSyncStateSet=true
inSyncReplicas=3
minInSyncReplicas=2
enableAutoInSyncReplicas=true
EOF
  echo "${ROCKETMQ_EXTRA:-}"
}

launch_broker() { launch_server "broker-$1" "${ROCKETMQ_HEAP:-1g}" broker.BrokerStartup -c broker.conf; }

# launch_proxy NAME MODE ARGUMENTS…
launch_proxy() {
  mkdir -p "$run/$1"
  cat > "$run/$1/proxy.json" << EOF
{
  "rocketMQClusterName": "DefaultCluster",
  "namesrvAddr": "$name_server",
  "localServeAddr": "127.0.0.1",
  "grpcServerPort": $grpc_port,
  "remotingListenPort": $proxy_remoting_port,
  "useEndpointPortFromRequest": true
}
EOF
  launch_server "$1" "${ROCKETMQ_HEAP:-1g}" proxy.ProxyStartup -pc "$run/$1/proxy.json" -pm "$2" -n "$name_server" "${@:3}"
}

master_address() { mqadmin clusterList -n "$name_server" | awk '$1 == "DefaultCluster" && $3 == "0" { print $4 }'; }
has_masters() { (($(master_address | wc -l) >= $1)); }
all_are_in_sync() {
  (($(mqadmin getSyncStateSet -a "127.0.0.1:$controller_port" -b broker-a | grep -v NotIn | grep -c InSyncReplica) >= 3))
}

settle() { [ ! -d "$run/broker-2" ] || wait_until "three replicas in sync" all_are_in_sync; }

start() {
  local index proxy=${ROCKETMQ_PROXY:-local}
  [[ ${1:-} == [123] ]] || die "start takes the number of brokers: 1, 2 or 3"
  [[ $1 = 1 || $proxy = none ]] || proxy=cluster
  install
  stop
  ! is_listening "$grpc_port" || die "port $grpc_port is in use; ROCKETMQ_BASE_PORT moves the cluster"
  mkdir -p "$run/name-server"
  name_server_properties "$1" > "$run/name-server/name-server.conf"
  launch_server name-server 256m namesrv.NamesrvStartup -c name-server.conf
  wait_until "the name server" listens name-server "$name_server_port"
  (($1 < 3)) || wait_until "the controller" listens name-server "$controller_port"
  for index in $(seq 0 $(($1 - 1))); do
    mkdir -p "$run/broker-$index"
    broker_properties "$index" "$1" > "$run/broker-$index/broker.conf"
    if [ "$proxy" = local ]; then
      launch_proxy "broker-$index" local -bc "$run/broker-$index/broker.conf"
    else
      launch_broker "$index"
    fi
  done
  for index in $(seq 0 $(($1 - 1))); do wait_until "broker $index" listens "broker-$index" "$(broker_port "$index")"; done
  wait_until "the masters" has_masters $(($1 == 2 ? 2 : 1))
  settle
  if [ "$proxy" = local ]; then
    wait_until "the proxy" listens broker-0 "$grpc_port"
  elif [ "$proxy" = cluster ]; then
    launch_proxy proxy cluster
    wait_until "the proxy" listens proxy "$grpc_port"
  fi
}

restart_brokers() {
  local index
  for index in 0 1 2; do
    pid_of "broker-$index" > /dev/null || launch_broker "$index"
    wait_until "broker $index" listens "broker-$index" "$(broker_port "$index")"
  done
  settle
}

master() {
  local address
  address=$(master_address)
  [ -n "$address" ] || die "the cluster has no master"
  pid_of "broker-$(((${address##*:} - $(broker_port 0)) / 10))"
}

case ${1:-} in
  install | start | settle | stop | pids | master | classic | mqadmin) "$@" ;;
  restart-brokers) restart_brokers ;;
  classic-4) exec java -Xmx400m $quick_jvm "${client_jvm[@]}" -cp "$classic_4_libs/*" "${@:2}" ;;
  setup) classic Setup "$name_server" ;;
  classic-load) exec java "${load_jvm[@]}" -cp "$classes:$server_libs/*" ClassicLoad ;;
  grpc) exec java "${load_jvm[@]}" -cp "$classes:$grpc_libs/*" "${@:2}" ;;
  *) usage >&2 && exit 2 ;;
esac

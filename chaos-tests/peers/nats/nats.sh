#!/usr/bin/env bash
# Runs NATS with JetStream on loopback. Its servers flush every write (`sync_interval: always`).
#
#   nats.sh install     builds the server from its Go module
#   nats.sh start 3     starts an empty cluster of three nodes and waits until all of them listen
#   nats.sh stop        stops it and deletes its data
#   nats.sh bootstrap   prints its addresses
#   nats.sh pids        prints "node-ID PID" for each running node
#
#   PEERS_DIR        where the server and its data are kept; default ~/.cache/broker-peers
#   NATS_BASE_PORT   node ID serves clients on this port + 10 ID (ids start at 0), and the other nodes on the next; default 28292
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib.sh"

version=2.15.0
bin=$peers_dir/nats/server-$version
run=$peers_dir/nats/cluster
ids=(0 1 2)

install() {
  [ ! -x "$bin/nats-server" ] || return 0
  command -v go > /dev/null || die "Go is not installed: there is no \`go\` on the PATH"
  echo "building $bin with Go" >&2
  GOBIN=$bin go install "github.com/nats-io/nats-server/v2@v$version"
}

port() { echo $((${NATS_BASE_PORT:-28292} + 10 * $1)); }

bootstrap() {
  local id
  for id in "${ids[@]}"; do echo "127.0.0.1:$(port "$id")"; done | paste -sd ,
}

# config ID. A server's name is its id, which is its position in `bootstrap`.
config() {
  local id routes=()
  for id in "${ids[@]}"; do routes+=("\"nats://127.0.0.1:$(($(port "$id") + 1))\""); done
  cat << END
server_name: "$1"
listen: "127.0.0.1:$(port "$1")"
jetstream { store_dir: "$run/node-$1/data", sync_interval: always }
cluster { name: bench, listen: "127.0.0.1:$(($(port "$1") + 1))", routes: [$(IFS=,; echo "${routes[*]}")] }
END
}

start() {
  local id
  [[ ${1:-} == 3 ]] || die "start takes the number of nodes: 3"
  install
  stop
  for id in "${ids[@]}"; do
    ! is_listening "$(port "$id")" || die "port $(port "$id") is in use; NATS_BASE_PORT moves the cluster"
    mkdir -p "$run/node-$id"
    config "$id" > "$run/node-$id/server.conf"
    launch "node-$id" "$bin/nats-server" --config server.conf
  done
  for id in "${ids[@]}"; do wait_until "the port of node $id" listens "node-$id" "$(port "$id")"; done
}

case ${1:-} in
  install | start | stop | bootstrap | pids) "$@" ;;
  *) usage >&2 && exit 2 ;;
esac

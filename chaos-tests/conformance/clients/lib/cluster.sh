# Shell functions around `duolog dev`, for the run*.sh scripts and ../conformance/run.sh.
#
# Requires: $binary, $work. Optional: $extra_toml, the name of a function that prints further config tables for a node.
# start_cluster sets $bootstrap and $endpoints, and exports $REMOTING, the namesrvAddr of classic RocketMQ clients.

port_base=${DUOLOG_CLIENTS_PORT_BASE:-19600}
# The user's saved profiles do not apply to `duolog` commands.
export DUOLOG_CLIENT_PROFILE=none
start_limit_s=60

node_ids=(0 1 2)
cluster_pid=

# The ports of `duolog dev --base-port`.
kafka_port() { echo $((port_base + 100 * $1)); }
http_port() { echo $((port_base + 100 * $1 + 1)); }
rocketmq_port() { echo $((port_base + 100 * $1 + 3)); }

dev() { "$binary" dev "$@" --data-dir "$work"; }
start_node() { dev restart "$1" --no-wait > /dev/null; }
kill_node() { dev kill "$1" > /dev/null; }
all_healthy() { dev status > /dev/null; }
cluster_field() { sed -n "s/^  \"$1\": \"\(.*\)\",$/\1/p" "$work/cluster.json"; }

start_cluster() {
  local node
  for node in "${node_ids[@]}"; do "${extra_toml:-true}" "$node" > "$work/extra-$node.toml"; done
  : > "$work/cluster.json"
  # The cluster stops even if this script is killed.
  setpriv --pdeathsig TERM "$binary" dev --data-dir "$work" --nodes ${#node_ids[@]} --base-port "$port_base" \
    --config "$work/extra-{node}.toml" --output json > "$work/cluster.json" 2> "$work/dev.log" &
  cluster_pid=$!
  until [ -s "$work/cluster.json" ]; do
    if has_ended $cluster_pid; then
      cat "$work/dev.log" >&2
      return 1
    fi
    sleep 0.2
  done
  bootstrap=$(cluster_field bootstrap_servers)
  endpoints=$(cluster_field rocketmq_endpoints)
  REMOTING=$(cluster_field name_servers)
  export REMOTING
}

stop_cluster() {
  [ -n "$cluster_pid" ] || return 0
  kill "$cluster_pid" 2> /dev/null
  wait "$cluster_pid"
  cluster_pid=
}

# kill_nodes SECONDS EVERY_S DOWN_S COMMAND…: kills and restarts a random node every few seconds, but only while all nodes are
# healthy. Runs the command in between. Sets $kills.
kill_nodes() {
  local end=$((SECONDS + $1)) every_s=$2 down_s=$3 next_kill=$((SECONDS + $2)) node
  shift 3
  kills=0
  while ((SECONDS < end)); do
    "$@"
    if ((SECONDS >= next_kill)) && all_healthy; then
      next_kill=$((SECONDS + every_s))
      node=$((RANDOM % ${#node_ids[@]}))
      kill_node $node
      kills=$((kills + 1))
      sleep "$down_s"
      start_node $node
    fi
    sleep 0.2
  done
}

# Prints the panics and the nodes that are down. Either fails the run.
node_problems() {
  ! has_ended "$cluster_pid" || echo "duolog dev exited unexpectedly: $work/dev.log"
  dev status --output json | grep '"pid": null' | sed "s|.*|a node exited unexpectedly: $work/dev.log|"
  grep -H "panicked at" "$work"/node-?/duolog.log
}

has_ended() { ! kill -0 "$1" 2> /dev/null; }

# wait_until SECONDS COMMAND…
wait_until() {
  local end=$((SECONDS + $1))
  shift
  until "$@"; do
    ((SECONDS < end)) || return 1
    sleep 0.2
  done
}

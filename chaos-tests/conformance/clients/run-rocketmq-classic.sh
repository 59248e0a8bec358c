#!/usr/bin/env bash
# A Spring Boot application and Go programs use RocketMQ's classic clients while nodes of a cluster are killed. See README.md.
#
# Exit code 0: every check passed. 1: one did not. 2: the run itself could not be done.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
for part in lib/cluster lib/install lib/processes; do . "$here/$part.sh"; done

known_clients=(spring go)
usage="usage: run-rocketmq-classic.sh [--binary PATH] [--only NAME,…] [--duration SECONDS]
clients: ${known_clients[*]}"
# The clients refresh their routes and send heartbeats every 30 s.
default_duration_s=70
for tool in kcat python3 timeout; do needs $tool $tool || exit 2; done
. "$here/lib/setup.sh"

declare -A types=([spring]="normal orderly delay transaction" [go]="normal batch orderly transaction retry compressed")
rate=10
count=$((rate * duration_s))
kill_every_s=12
down_s=4
# How long sends, transaction checks and deliveries may need beyond the load.
settle_limit_s=120
dir=$work

problem() { echo "$1" >> "$dir/problems"; }
is_ready() { has_ended "${client_pids[$1]}" || grep -qsx ready "$dir/$1/out"; }

await_ready() {
  local role
  for role in "${!client_pids[@]}"; do
    wait_until $start_limit_s is_ready "$role" && ! has_ended "${client_pids[$role]}" ||
      cannot "$role does not start:"$'\n'"$(tail -n 20 "$dir/$role/out" "$dir/$role/log")"
  done
}

install_spring_application() {
  local spring=$cache/rocketmq-classic/spring
  install_maven rocketmq-classic/spring &&
    javac -proc:none -cp "$spring/lib/*" -d "$spring/classes" "$here"/rocketmq-classic/spring/*.java
}

install_go_application() { install_go rocketmq-classic/go rocketmq-client-go/v2; }

start_spring() {
  local spring=$cache/rocketmq-classic/spring
  start_process spring java -Xmx256m -XX:TieredStopAtLevel=1 -Duser.home=. -cp "$spring/classes:$spring/lib/*" duolog.Application \
    "--rocketmq.name-server=$REMOTING" --rocketmq.producer.group=spring-producer --count=$count --rate=$rate
  await_ready
}

start_go() {
  local type command=("$cache/rocketmq-classic/go/client")
  for type in ${types[go]} kafka; do start_client "go-receive-$type" receive "$REMOTING" "$type"; done
  await_ready
  for type in ${types[go]}; do start_client "go-send-$type" send "$REMOTING" "$type" $count $rate; done
  await_ready
}

check() { python3 "$here/rocketmq-classic/check.py" "$@" "$dir" $count "${topics[@]}" "${clients[@]/%/-kafka}"; }
is_complete() { sleep 2 && check --missing; }

topics=()
for name in "${clients[@]}"; do
  "install_${name}_application" || cannot "cannot install the application $name"
  echo "$name: client $version"
  for type in ${types[$name]}; do topics+=("$name-$type"); done
done
start_cluster || exit 2
for topic in "${topics[@]}" kafka; do
  "$binary" topic create "$topic" --bootstrap "$bootstrap" --partitions 6 --durability sync/sync > /dev/null || exit 2
done

for name in "${clients[@]}"; do "start_$name"; done
start_process producer bash "$here/rocketmq-classic/kafka-producer.sh" "$bootstrap" $count $rate
kill_nodes "$duration_s" $kill_every_s $down_s true
((kills > 0)) || problem "no node was killed"
wait_until 30 all_healthy || problem "a node does not become healthy again"
wait_until $settle_limit_s has_ended "${client_pids[producer]}" || problem "Kafka's producer does not end"
end_client producer
wait_until $settle_limit_s is_complete
end_all

for topic in "${topics[@]}"; do
  timeout 30 kcat -C -b "$bootstrap" -t "$topic" -o beginning -e -q -J > "$dir/read-$topic.json" || problem "kcat cannot read $topic"
done
node_problems >> "$dir/problems"
echo "$kills nodes were killed"
check
failed=$?
cat "$dir/problems"
[ ! -s "$dir/problems" ] || failed=1
((failed)) || keep=no
exit $failed

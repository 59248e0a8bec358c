# shellcheck shell=bash
# The shell in which driver.py runs a page, and the functions that the page's marks can call.
set -a -o pipefail

# step LINE KIND EXIT_CODE COMMAND
step() {
  local output=$HOME/line-$1.out status
  eval "$4" > "$output" 2>&1
  status=$?
  [[ $2 != sh ]] || outputs+=("$output")
  if ((status != $3)); then
    printf 'FAIL %s\n# %s\n' "$PAGE:$1" "${4//$'\n'/ } exited with $status: $(tail -c 250 "$output" | tr '\n' ' ')" >> "$RESULTS"
  elif [[ $2 != setup ]]; then
    echo "PASS $PAGE:$1" >> "$RESULTS"
  fi
}

# printed PATTERN [N]: whether the page's last command, or the Nth from last, printed a matching line.
printed() { grep -qE -- "$1" "${outputs[-${2:-1}]}"; }

# Succeeds if the command is still running after ten seconds. A Java consumer starts slowly, so they count from its first record.
interrupt() {
  timeout --signal INT --kill-after 30 1h bash -c "$1" &
  [[ $1 != kafka-* ]] || eventually grep -qxE '[0-9]+' "$output"
  sleep 10
  kill -ALRM $!
  wait $!
  (($? == 124))
}

eventually() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    ((SECONDS < deadline)) || return
    sleep 0.5
  done
}

# A block that lacks its mark must not change the machine.
for program in sudo systemctl docker podman kubectl helm cargo; do
  eval "$program() { echo 'this test does not run $program: add a mark \"not run\"' >&2; return 127; }"
done

curl() { command curl --silent --show-error --fail-with-body --noproxy '*' "$@"; }
kafka_tool() { "$REPOSITORY/chaos-tests/peers/kafka/kafka.sh" tool "$@"; }
kafka-configs.sh() { kafka_tool kafka.admin.ConfigCommand "$@"; }
kafka-topics.sh() { kafka_tool org.apache.kafka.tools.TopicCommand "$@"; }
kafka-console-producer.sh() { kafka_tool org.apache.kafka.tools.ConsoleProducer "$@"; }
kafka-console-consumer.sh() { kafka_tool org.apache.kafka.tools.consumer.ConsoleConsumer "$@"; }
kafka-console-share-consumer.sh() { kafka_tool org.apache.kafka.tools.consumer.ConsoleShareConsumer "$@"; }

dev=$HOME/.local/share/duolog/dev
# curl does not retry, so a busy machine must not cause an election.
export DUOLOG_RAFT_HEARTBEAT_INTERVAL_MS=200 DUOLOG_RAFT_ELECTION_TIMEOUT_MIN_MS=1200 DUOLOG_RAFT_ELECTION_TIMEOUT_MAX_MS=1600

is_leader() { curl "127.0.0.1:$1/metrics" | grep '^duolog_broker_group_leader{.*} 1'; }

# Replaces the page's cluster. A failure ends the page, because another cluster may have the ports.
start_cluster() {
  duolog dev stop
  rm -f "$HOME/started"
  duolog dev --fresh --example-topics "$@" > "$HOME/started" &
  until [[ -s $HOME/started ]]; do
    kill -0 $! || exit
    sleep 0.2
  done
  # Leadership transfers follow the start.
  [[ $1 == --secure ]] || { eventually is_leader 8190 && eventually is_leader 8290; }
}

# Starts a node that joins the cluster.
start_node() {
  local kafka=$((9092 + 100 * $1)) http=$((8090 + 100 * $1)) grpc=$((7070 + 100 * $1))
  cat > "node-$1.toml" << EOF
$(grep '^cluster_name' "$dev/node-0/node.toml")
node_id = $1
data_dir = "$dev/node-$1/data"
join = ["127.0.0.1:7070"]
listen = { kafka = "127.0.0.1:$kafka", http = "127.0.0.1:$http", grpc = "127.0.0.1:$grpc" }
nodes = [{ id = $1, host = "127.0.0.1", kafka_port = $kafka, http_port = $http, grpc_port = $grpc }]
bucket.url = "file://$dev/bucket"
EOF
  duolog start --config "node-$1.toml" > "node-$1.log" 2>&1 &
  eventually duolog ready --config "node-$1.toml"
}

# The topic `orders`, the group `billing` that has read it, and the group's dead letters. Sets `message_id`.
create_orders() {
  duolog topic create orders --if-not-exists &&
    seq 50 | duolog produce orders --partition 0 --key customer-7 &&
    duolog consume orders --group billing --from-beginning --max-records 50 &&
    duolog topic create %DLQ%billing --partitions 2 &&
    seq 50 | duolog produce %DLQ%billing --partition 0 &&
    message_id=$(python3 "$REPOSITORY/chaos-tests/conformance/docs/clients.py" send)
}

# A second cluster of one node.
start_primary() {
  duolog dev --nodes 1 --base-port 9592 --data-dir primary > primary.out &
  eventually test -s primary.out
}

# fill_source BOOTSTRAP: two topics with 50 records each. The group `billing` has read 20 of `orders`.
fill_source() {
  local topic
  for topic in orders customers; do
    kafka-topics.sh --bootstrap-server "$1" --create --topic $topic --partitions 1 && seq 50 | kcat -P -b "$1" -t $topic || return
  done
  kafka-console-consumer.sh --bootstrap-server "$1" --topic orders --group billing --from-beginning --max-messages 20
}

# Sets `backup_id`.
create_backup() { duolog backup create && backup_id=$(duolog backup list | grep -oE '[0-9]{8}-[0-9]{6}-[0-9a-f]+' | sort | tail -1); }

# Leaves two prepared records and the Kafka transaction `billing-1` open.
open_transactions() {
  duolog topic create checks && duolog topic alter orders --config duolog.check.topic=checks &&
    duolog produce orders --header duolog.prepare=a <<< a && duolog produce orders --header duolog.prepare=b <<< b &&
    python3 "$REPOSITORY/chaos-tests/conformance/docs/clients.py" begin
}

prepared_id() { duolog transaction list --output json | jq -r 'first(.[] | select(.kind == "prepared" and .state == "open")).id'; }

run_lite_sample() {
  sed '/The sample follows/r sample.java' "$REPOSITORY/chaos-tests/conformance/docs/LiteSample.java" > LiteSample.java &&
    timeout 180 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home=. LiteSample.java
}
set +a

# The parts of a run. Sourced by run.sh.
#
# install_PART installs what the part needs, or says what is missing. run_PART [TEST] starts its broker and leaves lines "PASS TEST",
# "FAIL TEST" and "SKIP TEST" in $work/out, each FAIL followed by a line "# reason".

all_parts=(differential kafka-cases kafka-python kafkajs kafka-tools exactly-once stateful security
  rocketmq-cases rocketmq-java rocketmq-python rocketmq-classic rocketmq-classic-4 rocketmq-classic-binary
  mqadmin mqadmin-4 exchange disk)
duolog_only_parts=(differential disk)
part_limit_s=2400
suites=$conformance/suites

# run_program PROGRAM ARGUMENTS…: in $work, with a time limit. A program exits with 0 once it has reported every test.
run_program() {
  start_program "$@"
  await_program
}

start_program() {
  (cd "$work" && exec setsid timeout $part_limit_s "$@") >> "$work/out" 2>> "$work/log" < /dev/null &
  part_pid=$!
}

await_program() {
  wait $part_pid || printf 'FAIL (all)\n# the program ended with exit code %s\n' $? >> "$work/out"
  part_pid=
}

install_kafka_clients() {
  python=$cache/conformance/python/bin/python
  here=$conformance cache=$cache/conformance install_python python
}

install_rocketmq_python() {
  rocketmq_python=$cache/rocketmq/python/bin/python
  install_python rocketmq/python
}

# build_go_cases MODULE_DIRECTORY CASES_DIRECTORY: a program for each case in Go, with the dependencies of that module.
build_go_cases() {
  local file shared=()
  needs go Go || return
  [ ! -e "$2/common.go" ] || shared=("$2/common.go")
  for file in "$2"/*.go; do
    [ "$file" = "$2/common.go" ] || go build -C "$1" -o "$cache/conformance/go/$(basename "$file" .go)" "$file" "${shared[@]}" || return
  done
}

# run_cases DIRECTORY PYTHON ADDRESS [CASE]
run_cases() { run_program "$2" "$conformance/cases/run.py" "$conformance/cases/$1" "$cache/conformance/go" "${@:3}"; }

install_differential() { install_kafka_clients && { [ -n "$running_kafka" ] || "$kafka_sh" install; }; }
run_differential() {
  start_kafka
  start_duolog 1 DUOLOG_BROKER_GROUP_INITIAL_REBALANCE_DELAY_MS=0
  if "$python" "$conformance/differential/main.py" --kafka "$kafka" --duolog "$bootstrap" ${1:+--scenario "$1"} \
    "${part_options[@]}" | tee "$work/log"; then
    echo "PASS seeds" > "$work/out"
  else
    printf 'FAIL seeds\n# see above\n' > "$work/out"
  fi
}

install_kafka_cases() { install_kafka_clients && build_go_cases "$conformance/cases/kafka" "$conformance/cases/kafka"; }
run_kafka_cases() {
  use_kafka_for_cases
  run_cases kafka "$python" "${kafka%%,*}" "$@"
}

# The tests are in kafka-python's source distribution.
install_kafka_python() {
  local version
  install_kafka_clients || return
  version=$(sed -n 's/^kafka-python==//p' "$conformance/python/requirements.txt")
  kafka_python_source=$cache/conformance/kafka_python-$version
  [ ! -e "$kafka_python_source" ] || return 0
  "$python" -m pip download -q --no-deps --no-binary kafka-python -d "$cache/conformance" "kafka-python==$version" &&
    tar -xzf "$kafka_python_source.tar.gz" -C "$cache/conformance"
}
run_kafka_python() {
  use_kafka_for_suites
  run_program "$python" "$suites/kafka_python.py" "$kafka_python_source" "${kafka%%,*}" "$@"
}

install_kafkajs() { install_npm kafkajs; }
run_kafkajs() {
  use_kafka_for_suites
  run_program env "NODE_PATH=$cache/kafkajs/node_modules" KAFKAJS_NO_PARTITIONER_WARNING=1 \
    node "$suites/kafkajs.js" "$kafka" "$kafka_sasl" "$@"
}

install_kafka_tools() { needs kcat kcat && "$kafka_sh" install; }
run_kafka_tools() {
  use_kafka_for_suites
  run_program "$suites/kafka-tools.sh" "$kafka" "$@"
}

install_exactly_once() {
  local java=$cache/conformance/exactly-once/java
  install_kafka_clients && here=$conformance cache=$cache/conformance install_maven exactly-once/java &&
    javac -cp "$java/lib/*" -d "$java/classes" "$conformance"/exactly-once/java/*.java &&
    build_go_cases "$here/franz" "$conformance/exactly-once"
}
run_exactly_once() {
  local java=$cache/conformance/exactly-once/java
  if [ $target = duolog ]; then
    start_duolog 3 && kafka=$bootstrap
  else
    start_kafka group.consumer.min.session.timeout.ms=6000 group.consumer.min.heartbeat.interval.ms=1000
  fi
  start_program "$python" "$conformance/exactly-once/driver.py" "$kafka" "$java/classes:$java/lib/*" "$cache/conformance/go/franz_loop" "$@"
  [ $target = peer ] || kill_nodes_in_turn
  await_program
}

install_stateful() {
  local java=$cache/conformance/stateful/java
  install_kafka_clients && "$kafka_sh" install && here=$conformance cache=$cache/conformance install_maven stateful/java &&
    javac -proc:none -cp "$java/lib/*" -d "$java/classes" "$conformance"/stateful/java/*.java
}
run_stateful() {
  local java=$cache/conformance/stateful/java
  if [ $target = duolog ]; then
    start_duolog 3 DUOLOG_BROKER_COMPACTION_CHECK_INTERVAL_MS=1000 && kafka=$bootstrap
  else
    start_kafka log.cleaner.backoff.ms=1000
  fi
  [[ ${1:-mirror_maker} != mirror_maker ]] || start_source_kafka
  start_program "$python" "$conformance/stateful/driver.py" "$kafka" "127.0.0.1:$((port_base + 350))" "$java/classes:$java/lib/*" \
    $((port_base + 380)) "$@"
  [ $target = peer ] || kill_nodes_in_turn
  await_program
  stop_peers
}

install_security() {
  local java=$cache/conformance/security/java
  needs openssl "OpenSSL, version 3 or newer," && install_kafka_clients && install_rocketmq_python && install_kafkajs && "$kafka_sh" install &&
    here=$conformance cache=$cache/conformance install_maven security/java &&
    javac -proc:none -cp "$java/lib/*" -d "$java/classes" "$conformance"/security/java/*.java &&
    build_go_cases "$here/franz" "$conformance/security" &&
    "$rocketmq_sh" install && build_go_cases "$here/rocketmq-classic/go" "$conformance/security/classic"
}
# First the clients, with sessions that they must renew. Then the tests differential_*, with one node of each broker.
run_security() {
  local java=$cache/conformance/security/java session_ms=12000
  local -x PYTHONPATH=$conformance/differential
  (cd "$work" && "$python" "$conformance/security/keys.py" ${binary:+"$binary"}) || exit 2
  if [[ ${1:-} != differential_* ]]; then
    if [ $target = duolog ]; then
      start_secure_duolog 3 DUOLOG_AUTH_REAUTHENTICATION_MS=$session_ms && kafka_sasl=$bootstrap
    else
      start_secure_kafka listener.name.sasl_ssl.connections.max.reauth.ms=$session_ms
    fi
    run_program "$python" "$conformance/security/driver.py" --bootstrap "$kafka_sasl" ${binary:+--binary "$binary"} \
      --class-path "$java/classes:$java/lib/*" --franz-go "$cache/conformance/go/franz_attempt" \
      --node-modules "$cache/kafkajs/node_modules" --rocketmq-python "$rocketmq_python" \
      --classic-go "$cache/conformance/go/classic_attempt" "$@"
    stop_duolog
  fi
  if [[ $target = duolog && ${1:-differential_} = differential_* ]]; then
    start_secure_kafka
    start_secure_duolog 1
    run_program "$python" "$conformance/security/lockstep.py" "$kafka_sasl" "$bootstrap" "$@"
  fi
  stop_peers
}

# Until the program ends: kills a node, starts it again after 2 s, and goes on 5 s after all nodes are healthy.
kill_nodes_in_turn() {
  local kills=0 node
  until wait_until 5 has_ended $part_pid; do
    node=$((kills++ % ${#node_ids[@]}))
    kill_node $node
    sleep 2
    start_node $node
    wait_until $start_limit_s all_healthy && continue
    wait_until $part_limit_s has_ended $part_pid
    printf 'FAIL (nodes)\n# the nodes are not healthy %s s after the restart of node %s\n' $start_limit_s $node >> "$work/out"
  done
  echo "$kills nodes were killed"
}

install_disk() { install_kafka_clients; }
# Only the two check intervals differ from the defaults. The disk use is printed as it is measured.
run_disk() {
  local -x DUOLOG_BROKER_RETENTION_CHECK_INTERVAL_MS=2000 DUOLOG_LOG_CLEANER_INTERVAL_MS=2000
  mapfile -t node_ids < <(seq 0 $((node_count - 1)))
  start_cluster || exit 2
  "$python" "$conformance/disk/driver.py" --bootstrap "$bootstrap" --data-dirs "$work"/node-?/data ${1:+--test "$1"} "${part_options[@]}" \
    > "$work/out"
}

install_rocketmq_cases() { install_rocketmq_python && build_go_cases "$here/rocketmq/go" "$conformance/cases/rocketmq"; }
run_rocketmq_cases() {
  use_rocketmq
  run_cases rocketmq "$rocketmq_python" "$rocketmq" "$@"
}

run_rocketmq_python() {
  use_rocketmq
  run_program "$rocketmq_python" "$suites/rocketmq_python.py" "$rocketmq" "$@"
}

install_rocketmq_java() { "$rocketmq_sh" install; }
run_rocketmq_java() {
  use_rocketmq
  run_program "$rocketmq_sh" grpc -XX:TieredStopAtLevel=1 "$suites/RocketMqGrpc.java" "$rocketmq" "$@"
}

# run_classic_suite CLIENT HEADER_FORM [TEST]: on three nodes, because requests cross nodes only there.
run_classic_suite() {
  node_count=3 use_rocketmq
  run_program "$rocketmq_sh" "$1" "-Drocketmq.serialize.type=$2" "$suites/RocketMqClassic.java" "$REMOTING" "${@:3}"
}

install_rocketmq_classic() { "$rocketmq_sh" install; }
run_rocketmq_classic() { run_classic_suite classic JSON "$@"; }

install_rocketmq_classic_4() { "$rocketmq_sh" install; }
run_rocketmq_classic_4() { run_classic_suite classic-4 JSON "$@"; }

# With version 4.9, because the request code of version 5's pop does not fit into a binary header.
install_rocketmq_classic_binary() { "$rocketmq_sh" install; }
run_rocketmq_classic_binary() { run_classic_suite classic-4 ROCKETMQ "$@"; }

# run_mqadmin_suite CLIENT [TEST]
run_mqadmin_suite() {
  node_count=3 use_rocketmq
  [ $target = peer ] || local -x HTTP_API=http://127.0.0.1:$(http_port 0)/api/v1
  run_program "$rocketmq_sh" "$1" "$suites/Mqadmin.java" "$REMOTING" "${@:2}"
}

install_mqadmin() { "$rocketmq_sh" install; }
run_mqadmin() { run_mqadmin_suite classic "$@"; }

install_mqadmin_4() { "$rocketmq_sh" install; }
run_mqadmin_4() { run_mqadmin_suite classic-4 "$@"; }

install_exchange() { here=$conformance cache=$cache/conformance install_maven exchange; }
run_exchange() {
  node_count=3 use_rocketmq
  run_program java -XX:TieredStopAtLevel=1 -Duser.home=. -cp "$cache/conformance/exchange/lib/*" "$conformance/exchange/Exchange.java" \
    "$REMOTING" "$rocketmq" "${PROVISION_BOOTSTRAP:-}" "$@"
}

#!/usr/bin/env bash
# kafka-python 3.0.13 with Kafka 4.4.0: a wrong SASL password raises no authentication error. The client retries the login
# until bootstrap_timeout_ms (30 s by default) has passed, and then raises a time-out. Output seen:
#   right password: connected
#   wrong password: KafkaTimeoutError
# Needs Java 17, Maven and Python.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
port=${KAFKA_BASE_PORT:-19692}
export PEERS_DIR=$dir KAFKA_BASE_PORT=$port
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
listeners=PLAINTEXT://127.0.0.1:$port,SASL_PLAINTEXT://127.0.0.1:$((port + 2))
module=org.apache.kafka.common.security.plain.PlainLoginModule
KAFKA_EXTRA=$(printf '%s\n' "listeners=$listeners,CONTROLLER://127.0.0.1:$((port + 1))" "advertised.listeners=$listeners" \
  sasl.enabled.mechanisms=PLAIN "listener.name.sasl_plaintext.plain.sasl.jaas.config=$module required user_app=\"right\";") \
  "$kafka" start 1 > /dev/null
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check kafka-python==3.0.13
"$dir/venv/bin/python" - "127.0.0.1:$((port + 2))" > "$dir/seen" << 'PYTHON'
import sys
from kafka import KafkaProducer
from kafka.errors import KafkaError

for password in ("right", "wrong"):
    try:
        KafkaProducer(bootstrap_servers=sys.argv[1], security_protocol="SASL_PLAINTEXT", sasl_mechanism="PLAIN",
                      sasl_plain_username="app", sasl_plain_password=password).close()
        result = "connected"
    except KafkaError as error:
        result = type(error).__name__
    print(f"{password} password: {result}")
PYTHON
cat "$dir/seen"
diff "$dir/seen" <(printf '%s\n' 'right password: connected' 'wrong password: KafkaTimeoutError')

#!/usr/bin/env bash
# Kafka 4.4.0: offset.metadata.max.bytes (4096) limits the metadata of a committed offset in UTF-16 code units, not in bytes.
# A commit with nearly three times that many bytes is stored. Output seen:
#   4000 characters, 12000 bytes: stored
#   4100 characters, 4100 bytes: OFFSET_METADATA_TOO_LARGE
# Needs Java 17, Maven and Python.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=$dir KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19592}
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
"$kafka" install > /dev/null
"$kafka" start 1 > /dev/null
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
"$dir/venv/bin/python" - > "$dir/seen" << 'PYTHON'
import os
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

config = {"bootstrap.servers": f"127.0.0.1:{os.environ['KAFKA_BASE_PORT']}", "log_level": 0}
producer = Producer(config)
producer.produce("t", b"value", partition=0)
producer.flush(60)
consumer = Consumer(config | {"group.id": "g"})
for metadata in ("\u20ac" * 4000, "x" * 4100):
    try:
        consumer.commit(offsets=[TopicPartition("t", 0, 1, metadata)], asynchronous=False)
        result = "stored" if consumer.committed([TopicPartition("t", 0)], 30)[0].metadata == metadata else "changed"
    except KafkaException as error:
        result = error.args[0].name()
    print(f"{len(metadata)} characters, {len(metadata.encode())} bytes: {result}")
consumer.close()
PYTHON
cat "$dir/seen"
diff "$dir/seen" <(printf '%s\n' '4000 characters, 12000 bytes: stored' '4100 characters, 4100 bytes: OFFSET_METADATA_TOO_LARGE')

#!/usr/bin/env bash
# Kafka 4.4.0: when an idempotent producer's batch arrives a second time, the response carries the batch's greatest timestamp as
# its log append time, although the topic uses CreateTime. The first response has -1 there. So a retry changes the timestamps
# that the producer reports. Output seen, for records with the timestamps 1000 and 2000:
#   offset 0, log append time -1
#   offset 0, log append time 2000
# Needs Java 17, Maven and Python.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=$dir KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19592}
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
"$kafka" install > /dev/null
"$kafka" start 1 > /dev/null
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check kafka-python==3.0.13
"$dir/venv/bin/python" - > "$dir/seen" << 'PYTHON'
import os, socket, struct, time
from kafka import KafkaProducer
from kafka.record.default_records import DefaultRecordBatchBuilder

port = int(os.environ["KAFKA_BASE_PORT"])
KafkaProducer(bootstrap_servers=f"127.0.0.1:{port}", enable_idempotence=False).partitions_for("t")
connection = socket.create_connection(("127.0.0.1", port))
stream = connection.makefile("rb")


def call(key, version, body, layout, at):
    """Returns the fields after the error code at `at`, once that is 0."""
    for _ in range(300):
        frame = struct.pack(">hhih", key, version, 1, -1) + body
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        error, *fields = struct.unpack_from(">h" + layout, stream.read(struct.unpack(">i", stream.read(4))[0]), at)
        if error == 0:
            return fields
        time.sleep(0.2)
    raise SystemExit(f"error {error}")


(producer_id,) = call(22, 1, struct.pack(">hi", -1, 60_000), "q", 8)
builder = DefaultRecordBatchBuilder(2, 0, False, producer_id, 0, 0, 1 << 20)
for delta, timestamp in enumerate((1000, 2000)):
    builder.append(delta, timestamp, None, b"value", [])
batch = bytes(builder.build())
produce = struct.pack(">hhiih1siii", -1, -1, 30_000, 1, 1, b"t", 1, 0, len(batch)) + batch
for _ in range(2):
    print("offset {}, log append time {}".format(*call(0, 7, produce, "qq", 19)))
PYTHON
cat "$dir/seen"
diff "$dir/seen" <(printf 'offset 0, log append time %s\n' -1 2000)

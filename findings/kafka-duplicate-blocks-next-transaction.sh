#!/usr/bin/env bash
# Kafka 4.4.0, transaction version 1: a late duplicate blocks the next transaction. If a transaction's first Produce to a
# partition repeats the last batch of the previous transaction, Kafka treats it as a duplicate, as it should. But it then rejects
# the batch with the next sequence number with 45 (OUT_OF_ORDER_SEQUENCE_NUMBER). Output seen:
#   first transaction, sequence 0: error 0, offset 0
#   second transaction, sequence 1: error 0, offset 2
#   third transaction, sequence 1: error 0, offset 2
#   third transaction, sequence 2: error 45, offset -1
# Needs Java 17, Maven and Python. PEERS_DIR may name a directory that keeps Kafka's jars between runs.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=${PEERS_DIR:-$dir} KAFKA_CLUSTER=finding-$$ KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19592}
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
# No leader yet, no coordinator yet, or CONCURRENT_TRANSACTIONS.
RETRIABLE = (3, 6, 14, 15, 16, 51)


def call(key, version, body, layout, at):
    """Returns the error code at `at` and the fields after it, once that code is not retriable."""
    for _ in range(300):
        frame = struct.pack(">hhih", key, version, 1, -1) + body
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        fields = struct.unpack_from(">h" + layout, stream.read(struct.unpack(">i", stream.read(4))[0]), at)
        if fields[0] not in RETRIABLE:
            return fields
        time.sleep(0.2)
    raise SystemExit(f"error {fields[0]}")


call(10, 1, struct.pack(">h1sb", 1, b"x", 1), "", 8)  # FindCoordinator
_, producer_id, epoch = call(22, 1, struct.pack(">h1si", 1, b"x", 60_000), "qh", 8)  # InitProducerId
producer = struct.pack(">h1sqh", 1, b"x", producer_id, epoch)
now = int(time.time() * 1000)
for name, sequences in (("first", [0]), ("second", [1]), ("third", [1, 2])):
    call(24, 2, producer + struct.pack(">ih1sii", 1, 1, b"t", 1, 0), "", 23)  # AddPartitionsToTxn
    for sequence in sequences:
        builder = DefaultRecordBatchBuilder(2, 0, True, producer_id, epoch, sequence, 1 << 20)
        builder.append(0, now, None, b"value", [])
        batch = bytes(builder.build())
        produce = struct.pack(">h1shiih1siii", 1, b"x", -1, 30_000, 1, 1, b"t", 1, 0, len(batch)) + batch
        print("{} transaction, sequence {}: error {}, offset {}".format(name, sequence, *call(0, 7, produce, "q", 19)))
    call(26, 2, producer + b"\1", "", 8)  # EndTxn, commit
PYTHON
cat "$dir/seen"
diff "$dir/seen" - << 'EXPECTED'
first transaction, sequence 0: error 0, offset 0
second transaction, sequence 1: error 0, offset 2
third transaction, sequence 1: error 0, offset 2
third transaction, sequence 2: error 45, offset -1
EXPECTED

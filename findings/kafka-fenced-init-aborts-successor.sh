#!/usr/bin/env bash
# Kafka 4.4.0: a fenced producer can abort the transaction of its successor. It sends InitProducerId with its producer id and
# its stale epoch, as a client does to recover from an error. The final response is 90 (PRODUCER_FENCED), as it should be. But by
# then Kafka has aborted the successor's ongoing transaction and raised the epoch, so the successor is fenced too. Output seen:
#   before: Ongoing, epoch 1
#   InitProducerId with epoch 0: error 90
#   after: CompleteAbort, epoch 2
#   commit with epoch 1: error 90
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


def init(producer_id, epoch):
    """InitProducerId v4 for the transactional id "x". Returns the error, the producer id and the epoch."""
    return call(22, 4, b"\0\2x" + struct.pack(">iqh", 60_000, producer_id, epoch) + b"\0", "qh", 9)


def describe():
    """DescribeTransactions v0."""
    request = (65, 0, b"\0\2\2x\0")
    length = call(*request, "2xB", 10)[1] - 1
    _, state, epoch = call(*request, f"3x{length}s20xh", 10)
    return f"{state.decode()}, epoch {epoch}"


call(10, 1, struct.pack(">h1sb", 1, b"x", 1), "", 8)  # FindCoordinator
_, producer_id, stale = init(-1, -1)
_, _, current = init(-1, -1)
successor = struct.pack(">h1sqh", 1, b"x", producer_id, current)
call(24, 2, successor + struct.pack(">ih1sii", 1, 1, b"t", 1, 0), "", 23)  # AddPartitionsToTxn
print("before:", describe())
print(f"InitProducerId with epoch {stale}: error {init(producer_id, stale)[0]}")
print("after:", describe())
print(f"commit with epoch {current}: error", *call(26, 2, successor + b"\1", "", 8))
PYTHON
cat "$dir/seen"
diff "$dir/seen" - << 'EXPECTED'
before: Ongoing, epoch 1
InitProducerId with epoch 0: error 90
after: CompleteAbort, epoch 2
commit with epoch 1: error 90
EXPECTED

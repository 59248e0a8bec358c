#!/usr/bin/env bash
# Kafka 4.4.0: a classic group can complete a rebalance with more members than group.max.size. During a rebalance, the limit
# counts only the members that have joined. A static member that misses the rebalance stays in the group, in addition to them.
# Output seen with a limit of 2, for one static member and then three dynamic ones (81 is GROUP_MAX_SIZE_REACHED):
#   errors [0, 0, 81], members in the leader's response 3
# Needs Java 17, Maven and Python.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=$dir KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19592} KAFKA_EXTRA=group.max.size=2
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
"$kafka" install > /dev/null
"$kafka" start 1 > /dev/null
python3 - > "$dir/seen" << 'PYTHON'
import io, os, socket, struct, time


def text(value):
    return struct.pack(">h", len(value)) + value


def send(key, version, body):
    connection = socket.create_connection(("127.0.0.1", int(os.environ["KAFKA_BASE_PORT"])))
    frame = struct.pack(">hhi", key, version, 1) + text(b"client") + body
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    return connection.makefile("rb")


def join(instance=None):
    """A session of two minutes and a rebalance timeout of ten seconds. Version 3 needs no member id."""
    ids = text(b"") + (text(instance) if instance else b"")
    protocols = text(b"example") + struct.pack(">i", 1) + text(b"range") + struct.pack(">i", 0)
    return send(11, 5 if instance else 3, text(b"g") + struct.pack(">ii", 120_000, 10_000) + ids + protocols)


def response(stream):
    """The error code, and the number of members listed."""
    body = io.BytesIO(stream.read(struct.unpack(">i", stream.read(4))[0]))
    error = struct.unpack(">iihi", body.read(14))[2]
    for _ in range(3):
        body.read(max(0, struct.unpack(">h", body.read(2))[0]))
    return error, struct.unpack(">i", body.read(4))[0]


for _ in range(120):
    send(10, 0, text(b"g")).read(4)
    if response(join(b"static"))[0] == 0:
        break
    time.sleep(1)
seen = sorted(map(response, [join() for _ in range(3)]))
print(f"errors {[error for error, _ in seen]}, members in the leader's response {max(count for _, count in seen)}")
PYTHON
cat "$dir/seen"
diff "$dir/seen" <(echo "errors [0, 0, 81], members in the leader's response 3")

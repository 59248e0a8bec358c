#!/bin/sh
# librdkafka 2.12.1 (confluent-kafka 2.12.1): enable.idempotence=true does not prevent duplicates once any record reaches
# message.timeout.ms. The client raises its producer epoch and sends all other outstanding records again with new sequence numbers,
# including those that the broker has stored but not acknowledged. Their delivery reports are successes, without a warning.
#
# A relay withholds the Produce responses for a while and notes the producer epoch with which each record is sent. Output seen:
#   first: failed (_MSG_TIMED_OUT), sent with epochs [0]
#   second: delivered, sent with epochs [0, 1]
#
# The broker is librdkafka's mock cluster. With HOST:PORT of a single broker as the argument, the script also counts the stored copies.
# Kafka 4.4.0: "copies of second: 2".
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet confluent-kafka==2.12.1
"$dir/venv/bin/python" - "$@" <<'PYTHON'
import re, socket, struct, sys, threading, time, uuid
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

TIMEOUT_S = 12
topic = f"finding-{uuid.uuid4().hex}"
if len(sys.argv) > 1:
    host, port = sys.argv[1].split(":")
    admin = AdminClient({"bootstrap.servers": sys.argv[1]})
    admin.create_topics([NewTopic(topic, 2)])[topic].result()
else:
    mock = Producer({"test.mock.num.brokers": 1, "log_level": 0})
    (broker,) = mock.list_topics(topic, timeout=30).brokers.values()
    host, port = broker.host, broker.port
listener = socket.create_server(("127.0.0.1", 0))
relay_port = listener.getsockname()[1]
withhold = threading.Event()
epochs = {"first": set(), "second": set()}


def frames(connection):
    stream = connection.makefile("rb")
    try:
        while len(size := stream.read(4)) == 4:
            yield size + stream.read(struct.unpack(">i", size)[0])
    except OSError:
        pass


def requests(client, server, withheld):
    for frame in frames(client):
        if frame[4:6] == b"\0\0":  # Produce
            if withhold.is_set():
                withheld.add(frame[8:12])
            for name in epochs:
                if (at := frame.find(name.encode())) > 0:
                    # The only record of its batch: 6 bytes of the record and 10 of the header lie between epoch and value.
                    epochs[name].add(struct.unpack(">h", frame[at - 16 : at - 14])[0])
        server.sendall(frame)


def responses(server, client, withheld):
    for frame in frames(server):
        if frame[4:8] not in withheld:
            address = re.escape(b"127.0.0.1" + struct.pack(">i", int(port)))
            try:
                client.sendall(re.sub(address, lambda _: b"127.0.0.1" + struct.pack(">i", relay_port), frame))
            except OSError:
                return


def accept():
    while True:
        client, server, withheld = listener.accept()[0], socket.create_connection((host, int(port))), set()
        threading.Thread(target=requests, args=(client, server, withheld), daemon=True).start()
        threading.Thread(target=responses, args=(server, client, withheld), daemon=True).start()


threading.Thread(target=accept, daemon=True).start()
producer = Producer({
    "bootstrap.servers": f"127.0.0.1:{relay_port}", "enable.idempotence": True, "log_level": 0,
    "message.timeout.ms": TIMEOUT_S * 1000, "socket.timeout.ms": 1000, "reconnect.backoff.max.ms": 200,
})
for partition in (0, 1):
    producer.produce(topic, b"warm-up", partition=partition)
producer.flush(30)
reports = {}


def send(name, partition):
    report = lambda error, _: reports.update({name: f"failed ({error.name()})" if error else "delivered"})
    producer.produce(topic, name.encode(), partition=partition, on_delivery=report)


withhold.set()
send("first", 0)
time.sleep(TIMEOUT_S * 2 / 3)
send("second", 1)
while "first" not in reports:
    producer.poll(0.05)
withhold.clear()
producer.flush(30)
for name in epochs:
    print(f"{name}: {reports[name]}, sent with epochs {sorted(epochs[name])}")
if len(sys.argv) > 1:
    consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": topic})
    print("copies of second:", consumer.get_watermark_offsets(TopicPartition(topic, 1), timeout=30)[1] - 1)
assert reports == {"first": "failed (_MSG_TIMED_OUT)", "second": "delivered"} and len(epochs["second"]) > 1
PYTHON

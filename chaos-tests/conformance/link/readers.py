"""Unmodified clients on a mirror."""
from functools import partial

from fixture import Transactions, expect, expect_text, installing, java, numbered
from harness import ROOT, install
from stateful.application import EAGER_COMPACTION


def go(source):
    with installing:
        return install.go(source)


KAFKA_CLIENTS = {
    "java": lambda: java("clients/kafka/*.java", "Client"),
    "librdkafka": lambda: install.python("clients/kafka/confluent_client.py"),
    "franz_go": lambda: go("clients/kafka/franz_client.go"),
    "aiokafka": lambda: install.python("clients/kafka/aiokafka_client.py"),
    "kcat": lambda: ["bash", ROOT / "clients/kafka/kcat.sh"],
    "kafkajs": lambda: install.node("clients/kafka/kafkajs_client.js"),
    "kafka_python": lambda: install.python("link/clients/kafka_python_consumer.py"),
    "kafka_go": lambda: go("link/clients/kafka_go_consumer.go"),
}


def deliveries(process):
    """Returns the partition, offset and value of each record that a consumer has read."""
    return sorted((int(partition), int(offset), value.encode()) for value, partition, offset in process.lines("read"))


def positions(records):
    return [(partition, offset, value) for partition, offset, _, value, *_ in records]


def mirror_with_gaps(test):
    """Partition 0 has deleted, compacted and aborted records, and ends with a marker. Partition 1 has only aborted ones.

    Yields the records, and again after the source has aborted and committed more.
    """
    source, topic = test.source, test.topic
    source.create(topic, 2, EAGER_COMPACTION | {"cleanup.policy": "compact,delete"})
    replaced = {"key": "replaced", "value": "replaced", "partition": 0}
    source.send(topic, [record for kept in numbered("kept", 20) for record in (kept, replaced)])
    for _ in range(3):
        source.send(topic, [replaced] * 50)
    source.delete_records(topic, 3)
    transactions = Transactions(source, "gzip")

    def abort():
        transactions.begin({topic: numbered("aborted", 200, partitions=2)}).abort()

    def commit(prefix, partitions):
        transactions.begin({topic: numbered(prefix, 10, partitions)}).commit()
        abort()
        return test.await_copy()

    abort()
    test.wait_until("the compaction", lambda: sum(record.key() == b"replaced" for record in source.read(topic)) == 1, meanwhile=abort)
    test.create_link()
    test.wait_until("the mirror's log start", lambda: test.target.starts(topic)[0] == 3)
    yield commit("committed", 1)
    abort()
    test.await_copy()
    yield commit("later", 2)


def check_reader(test, command, received, expected):
    process = None
    for records in mirror_with_gaps(test):
        process = process or test.start("consumer", *command)
        test.wait_until(f"{len(records)} deliveries", lambda: len(set(received(process))) >= len(records))
        expect("the deliveries", expected(records), received(process))


def kafka_reader(client, test):
    check_reader(test, [*KAFKA_CLIENTS[client](), "consume", test.duolog.bootstrap, test.topic, test.name], deliveries, positions)


def classic_reader(kind, test):
    """A queue id is not a partition number, so only offsets and bodies are compared."""
    check_reader(test, [*java("link/clients/*.java", "RocketMq"), kind, test.duolog.name_servers, test.topic],
                 lambda process: sorted((int(offset), body.encode()) for offset, body in process.events("received")),
                 lambda records: sorted(position[1:] for position in positions(records)))


def grpc_reader(kind, test):
    arguments = ["receive", "--kind", kind, "--endpoints", test.duolog.nodes[0]["rocketmq"], "--topic", test.topic, "--group", test.name]
    check_reader(test, [*java("clients/rocketmq/java/*.java", "Client"), *arguments],
                 lambda process: sorted(event[0].encode() for event in process.events("received")),
                 lambda records: sorted(position[2] for position in positions(records)))


def producers(test):
    """Every producer reports a failure. The error names the mirror where the client shows the broker's text."""
    def errors(role, *command):
        test.await_success(process := test.start(role, *command, may_exit=True))
        lines = [" ".join(words) for words in process.lines("log")]
        test.log(text := "\n".join(line for line in lines if "is not acknowledged" in line))
        return text

    records, rocketmq = test.mirror(), java("link/clients/*.java", "RocketMq")
    for client, pattern in {"java": "mirror", "librdkafka": ".", "franz_go": ".", "aiokafka": "."}.items():
        expect_text(pattern, errors(client, *KAFKA_CLIENTS[client](), "produce", test.duolog.bootstrap, test.topic, 1, 1))
    expect_text("mirror", errors("classic", *rocketmq, "send", test.duolog.name_servers, test.topic))
    expect_text("mirror", errors("grpc", *rocketmq, "send-grpc", test.duolog.nodes[0]["rocketmq"], test.topic))
    expect("the mirror", records, test.target.contents(test.topic))


def local_abort(test):
    """librdkafka adds a partition to its transaction before it is rejected there. The abort must take no offset of the mirror."""
    test.mirror()
    transactions = Transactions(test.target).begin({test.topic: numbered("local", 1)})
    expect("the acknowledged records", [], transactions.open)
    transactions.abort()
    # A new producer waits for the markers of its predecessor.
    Transactions(test.target)
    test.source.send(test.topic, numbered("second", 5))
    test.await_copy()


TESTS = ({f"read_{client}": partial(kafka_reader, client) for client in KAFKA_CLIENTS}
         | {f"read_classic_{kind}": partial(classic_reader, kind) for kind in ("push", "pull")}
         | {f"read_grpc_{kind}": partial(grpc_reader, kind) for kind in ("push", "simple")})

"""Follows docs/operations/migration.md from three Kafka nodes, while every node of both clusters is killed."""
import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from confluent_kafka import KafkaException, TopicPartition

from fixture import Transactions, contents, expect, java, numbered
from readers import KAFKA_CLIENTS, deliveries, positions
from stateful.application import EAGER_COMPACTION

ORDERS, CUSTOMERS, LINES, TOTALS = "orders", "customers", "word-count-lines", "word-count-totals"
PARTITIONS = 3
CLIENTS = ("java", "librdkafka", "franz_go")
WORDS = [f"word-{index}" for index in range(50)]


class Load:
    """Transactions of orders, changes of customers, and lines of words. Every third is aborted."""

    def __init__(self, cluster):
        self.transactions, self.count, self.random = Transactions(cluster, "lz4"), 0, random.Random(0)

    def write(self, count=1):
        for _ in range(count):
            self.count += 1
            is_aborted = self.count % 3 == 0
            name = f"{'aborted' if is_aborted else 'committed'}-{self.count}"
            self.transactions.begin({
                ORDERS: numbered(name, 30, PARTITIONS),
                CUSTOMERS: [{"key": str(self.random.randrange(100)), "value": name if index else None} for index in range(20)],
                LINES: [{"value": " ".join(self.random.choices(WORDS, k=20)), "partition": self.count % 2}]})
            (self.transactions.abort if is_aborted else self.transactions.commit)()

    @contextmanager
    def running(self):
        def write_until_over():
            while not is_over.wait(0.2):
                self.write()

        is_over = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_until_over)
            try:
                yield
            finally:
                is_over.set()
            writer.result()

    def move_to(self, cluster):
        committed, self.transactions = self.transactions.committed, Transactions(cluster, "lz4")
        self.transactions.committed = committed

    def committed(self, topic):
        """Returns the partition, the acknowledged offset, the key and the value of each record."""
        return sorted(record[1:] for record in self.transactions.committed if record[0] == topic)


class OwnOffsets:
    """A consumer that keeps its offsets outside the cluster, as Flink does."""

    def __init__(self, test):
        self.test, self.offsets, self.records = test, dict.fromkeys(range(PARTITIONS), 0), []

    def read(self, cluster, total):
        def has_all():
            for record in consumer.consume(total - len(self.records), 1):
                if record.error():
                    raise KafkaException(record.error())
                self.records.append(record)
                self.offsets[record.partition()] = record.offset() + 1
            return len(self.records) == total

        consumer = cluster.consumer("unused")
        consumer.assign([TopicPartition(ORDERS, *position) for position in self.offsets.items()])
        self.test.wait_until(f"{total} records with own offsets", has_all)
        consumer.close()


def start_applications(test, side, cluster):
    """Returns the consumers by their group, and a Streams application without local state."""
    properties = {
        "bootstrap.servers": cluster.bootstrap, "application.id": "word-count", "processing.guarantee": "exactly_once_v2", "state.dir": "state",
        "statestore.cache.max.bytes": 0, "repartition.purge.interval.ms": 2000, "commit.interval.ms": 500, "transaction.timeout.ms": 60_000,
    } | {f"topic.{name}": value for name, value in EAGER_COMPACTION.items()}
    (path := test.directory / f"{side}.properties").write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    consumers = {name: test.start(f"{name}-{side}", *KAFKA_CLIENTS[name](), "consume", cluster.bootstrap, ORDERS, name) for name in CLIENTS}
    return consumers, test.start(f"streams-{side}", *java("stateful/java/*.java", "WordCount"), path)


def await_counts(test, cluster, load):
    """The output of each word must be 1, 2, 3 and so on, up to its count."""
    counts, seen = Counter(word for *_, line in load.committed(LINES) for word in line.split()), defaultdict(list)
    test.wait_until(f"the counts of {counts.total()} words", lambda: len(cluster.read(TOTALS)) >= counts.total())
    for _, _, word, count, *_ in cluster.contents(TOTALS):
        seen[word].append(int(count))
    for word, count in counts.items():
        expect(f"the counts of {word}", list(range(1, count + 1)), seen[word])


def kill_every_node(test):
    """Each pair of nodes stays down until the link has copied new records of every partition."""
    for node in range(3):
        test.kafka_node("kill", node)
        with test.duolog.without_node(node):
            ends = test.source.ends(ORDERS)
            test.wait_until(f"progress without the nodes {node}", lambda: all(end > ends[index] for index, end in test.target.ends(ORDERS).items()))
            test.kafka_node("launch", node)
        test.wait_until("Kafka's replicas in sync", lambda: all(len(partition.isrs) == 3 for partition in test.source_partitions(ORDERS)))


def check_records(test, load):
    """The offsets must be those that the producer was told. Compaction may remove all but the last record of a key."""
    expect("the orders", load.committed(ORDERS), [record[:4] for record in test.target.contents(ORDERS)])
    written, stored = load.committed(CUSTOMERS), {record[:4] for record in test.target.contents(CUSTOMERS)}
    expect("unknown changes of customers", set(), stored - set(written))
    expect("missing changes of customers", set(), set({record[2]: record for record in written}.values()) - stored)


def migration(test):
    source = test.source
    source.create(CUSTOMERS, PARTITIONS, EAGER_COMPACTION | {"cleanup.policy": "compact"})
    for topic, partitions in {ORDERS: PARTITIONS, LINES: 2, TOTALS: 2}.items():
        source.create(topic, partitions)
    load, own_offsets = Load(source), OwnOffsets(test)
    old_consumers, streams = start_applications(test, "kafka", source)
    load.write(30)
    test.wait_until("Kafka's compaction", lambda: len(source.read(CUSTOMERS)) < len(load.committed(CUSTOMERS)) / 2, meanwhile=load.write)
    await_counts(test, source, load)

    with load.running():
        test.create_link("--dry-run", topics=".*")
        test.create_link(topics=".*")
        test.link("status", "--wait")
        kill_every_node(test)
        test.link("verify")
    await_counts(test, source, load)

    # All applications stop with a backlog.
    own_offsets.read(source, len(load.committed(ORDERS)) - 7)
    test.stop([*old_consumers.values(), streams])
    load.write(9)
    offsets = {group: source.committed(group, ORDERS) for group in CLIENTS}
    test.wait_until("the promotion", lambda: test.link("promote", "--all", "--yes", exit_code=None).returncode == 0)
    test.await_copy(ORDERS)
    test.await_copy(TOTALS)
    check_records(test, load)

    consumers, streams = start_applications(test, "duolog", test.target)
    load.move_to(test.target)
    load.write(9)
    orders = positions(load.committed(ORDERS))
    for group, consumer in consumers.items():
        # The consumers of Java and franz-go also read aborted records, which only the new transactions have here.
        def received():
            return [order for order in deliveries(consumer) if order[2].startswith(b"committed")]

        assert min(offsets[group]) > 0, f"{group} has the offsets {offsets[group]} on Kafka"
        remaining = [order for order in orders if order[1] >= offsets[group][order[0]]]
        test.wait_until(f"the orders of {group}", lambda: len(received()) >= len(remaining))
        expect(f"the orders of {group} on Duolog", remaining, received())
        expect(f"the orders that {group} has missed", set(), set(orders) - set(remaining) - set(deliveries(old_consumers[group])))
    own_offsets.read(test.target, len(orders))
    expect("the orders of the consumer with own offsets", orders, positions(contents(own_offsets.records)))
    await_counts(test, test.target, load)
    assert sum(int(count) for count, in streams.lines()) >= len(WORDS), "the Streams application has not restored its state"
    check_records(test, load)
    test.link("verify")
    test.link("status")
    test.link("delete", "--yes")
    print(f"migration: {len(load.transactions.committed)} committed records of {load.count} transactions are checked")

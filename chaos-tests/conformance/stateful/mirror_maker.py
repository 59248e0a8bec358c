"""Follows docs/operations/mirror-maker.md, with its configurations: MirrorMaker 2 copies two topics and a group from a real Kafka, and back."""
import re
from pathlib import Path

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from application import WAIT_LIMIT_S, expect
from harness import options
from harness.brokers import SOURCE_KAFKA, address
from harness.kafka_client import REQUEST_LIMIT_S, KafkaClient
from harness.results import Failure

GUIDE = Path(__file__).parents[3] / "docs/operations/mirror-maker.md"
ORDERS, CUSTOMERS, GROUP = "orders", "customers", "billing"
PARTITIONS = 3
# Per partition, before MirrorMaker starts. The first ones are deleted, so that offsets differ between the clusters.
BACKLOG, DELETED = 2000, 500
# Kafka would refuse to create a topic with one of these.
DUOLOG_CONFIGS = {"duolog.flush": "sync", "message.type": "MIXED"}
REPLICATION_FACTORS = ["replication.factor"] + [f"{topic}.replication.factor" for topic in (
    "checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "config.storage", "offset.storage", "status.storage")]


def contents(records):
    """Returns the records without their offsets, by partition. MirrorMaker copies at least once, so duplicates are dropped."""
    fields = [(record.partition(), record.key(), record.value(), record.timestamp(), tuple(record.headers() or ())) for record in records]
    return sorted(dict.fromkeys(fields), key=lambda record: record[0])


def write_aborted_order(source):
    producer = Producer(source.config | {"transactional.id": "aborts"})
    producer.init_transactions(WAIT_LIMIT_S)
    producer.begin_transaction()
    producer.produce(ORDERS, "aborted", partition=0)
    producer.flush(WAIT_LIMIT_S)
    producer.abort_transaction(WAIT_LIMIT_S)


def topic_config(cluster, topic, name):
    resource = ConfigResource(ResourceType.TOPIC, topic)
    return cluster.admin.describe_configs([resource], request_timeout=REQUEST_LIMIT_S)[resource].result()[name].value


def set_configs(test, cluster, topic, configs):
    changes = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in configs.items()]
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=changes)
    test.wait_until(f"the change of {configs}", lambda: [cluster.admin.incremental_alter_configs([resource])[resource].result()])


def consume(test, cluster, expected, config=None):
    """Consumes in the group until the `expected` values arrive. Then commits, leaves the group and returns all received values."""
    consumer, values = cluster.consumer(GROUP, config), set()
    consumer.subscribe([ORDERS])

    def has_all():
        for record in consumer.consume(100_000, 1):
            if record.error():
                raise KafkaException(record.error())
            values.add(record.value())
        return expected <= values

    test.wait_until(f"{len(expected)} records in the group on {cluster.bootstrap}", has_all)
    positions = [position for position in consumer.position(consumer.assignment()) if position.offset >= 0]
    test.wait_until("the group's commit", lambda: not any(result.error for result in consumer.commit(offsets=positions, asynchronous=False)))
    consumer.close()
    return values


class Migration:
    """The producers write to `source`. `sent` has the values of all orders, and `consumed` those that the group has received."""

    def __init__(self, test):
        self.test, self.sent, self.consumed = test, [], set()
        self.source, self.target = KafkaClient(test, address(SOURCE_KAFKA)), test.cluster
        self.addresses = {"kafka.bootstrap.servers": self.source.bootstrap, "duolog.bootstrap.servers": self.target.bootstrap}

    def send_orders(self, per_partition=2):
        numbers = range(len(self.sent), len(self.sent) + per_partition * PARTITIONS)
        self.sent.extend(f"order-{number}".encode() for number in numbers)
        self.source.send(ORDERS, [
            {"key": str(number), "value": self.sent[number], "partition": number % PARTITIONS, "headers": {"number": str(number)}} for number in numbers])

    def unconsumed(self):
        return set(self.sent[DELETED * PARTITIONS:]) - self.consumed

    def await_copy(self, topic):
        original = contents(self.test.wait_until(f"the original records of {topic}", lambda: self.source.read(topic)))

        def whole_copy():
            copy = contents(self.target.read(topic))
            return len(copy) >= len(original) and copy

        expect(f"the copy of {topic}", original, self.test.wait_until(f"the copy of {len(original)} records of {topic}", whole_copy))

    def start_mirror_maker(self, configuration):
        # This only shortens the start.
        properties = self.addresses | {f"{cluster}.plugin.discovery": "service_load" for cluster in ("kafka", "duolog")}
        if "," not in self.target.bootstrap:
            properties |= dict.fromkeys(REPLICATION_FACTORS, 1)
        return self.test.start_application("org.apache.kafka.connect.mirror.MirrorMaker", properties, configuration)

    def move_group(self):
        """The group stops on the source while the producer continues."""
        self.consumed |= consume(self.test, self.source, self.unconsumed(), {"auto.offset.reset": "earliest"})
        self.send_orders(20)
        half = len(self.consumed) // PARTITIONS // 2
        self.test.wait_until("the group's translated offsets", lambda: min(self.target.committed(GROUP, ORDERS), default=0) > half, meanwhile=self.send_orders)

        # This wait times out if a translated offset is too high.
        resumed = consume(self.test, self.target, self.unconsumed())
        if len(repeated := resumed & self.consumed) > len(self.consumed) / 2:
            raise Failure(f"the group received {len(repeated)} of {len(self.consumed)} records again")
        self.test.log(f"the group missed no record, and received {len(repeated)} of {len(self.consumed)} again")
        self.consumed |= resumed

    def move(self, configuration, retention_ms):
        """Steps 2 to 6 of the guide. Afterwards the clusters have exchanged their roles."""
        test, target = self.test, self.target
        mirror_maker = self.start_mirror_maker(configuration)
        self.await_copy(ORDERS)
        self.await_copy(CUSTOMERS)
        expect("the copy's cleanup.policy", "compact", test.wait_until("a copied config", lambda: topic_config(target, CUSTOMERS, "cleanup.policy")))
        set_configs(test, self.source, ORDERS, {"retention.ms": retention_ms})
        test.wait_until("the copy of a changed config", lambda: topic_config(target, ORDERS, "retention.ms") == retention_ms, meanwhile=self.send_orders)
        self.send_orders()
        self.move_group()
        self.await_copy(ORDERS)
        mirror_maker.kill()
        self.source, self.target = target, self.source


def run(test):
    to_duolog, to_kafka = re.findall(r"```properties\n(.*?)```", GUIDE.read_text(), re.S)
    migration = Migration(test)
    kafka, duolog = migration.source, migration.target

    kafka.create(ORDERS, PARTITIONS, {"retention.ms": "86400000"})
    kafka.create(CUSTOMERS, 1, {"cleanup.policy": "compact"})
    kafka.send(CUSTOMERS, [{"key": str(number % 10), "value": str(number)} for number in range(100)] + [{"key": "0", "value": None}])
    migration.send_orders(BACKLOG)
    write_aborted_order(kafka)
    for deletion in kafka.admin.delete_records([TopicPartition(ORDERS, index, DELETED) for index in range(PARTITIONS)]).values():
        deletion.result()
    migration.move(to_duolog, retention_ms="172800000")

    # Only Duolog has these changes. The aborted record makes the offsets differ again.
    if not options.peer:
        set_configs(test, duolog, ORDERS, DUOLOG_CONFIGS)
    test.wait_until("an aborted record on Duolog", lambda: [write_aborted_order(duolog)])
    migration.send_orders(BACKLOG)
    duolog.send(CUSTOMERS, [{"key": "1", "value": None}, {"key": "10", "value": "new"}])
    for deletion in kafka.admin.delete_topics([ORDERS, CUSTOMERS]).values():
        deletion.result()
    # The old producer's sequence numbers belong to the deleted topics.
    migration.target = KafkaClient(test, kafka.bootstrap)
    migration.move(to_kafka, retention_ms="259200000")

    migration.send_orders()
    consume(test, kafka, migration.unconsumed())
    expect("the orders on Kafka", sorted(migration.sent[DELETED * PARTITIONS:]), sorted({record.value() for record in kafka.read(ORDERS)}))

"""Follows docs/operations/migration.md, with the configuration in it: MirrorMaker 2 copies two topics and a group from a real Kafka."""
import re
from pathlib import Path

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from application import WAIT_LIMIT_S, expect
from harness.brokers import SOURCE_KAFKA, address
from harness.kafka_client import REQUEST_LIMIT_S, KafkaClient
from harness.results import Failure

GUIDE = Path(__file__).parents[3] / "docs/operations/migration.md"
ORDERS, CUSTOMERS, GROUP = "orders", "customers", "billing"
PARTITIONS = 3
# Per partition, before MirrorMaker starts. The first ones are deleted, so that offsets differ between the clusters.
BACKLOG, DELETED = 2000, 500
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


def consume(test, cluster, expected, config):
    """Consumes in the group until the `expected` values arrive. Returns the open consumer and all received values."""
    consumer, values = cluster.consumer(GROUP, config), set()
    consumer.subscribe([ORDERS])

    def has_all():
        for record in consumer.consume(100_000, 1):
            if record.error():
                raise KafkaException(record.error())
            values.add(record.value())
        return expected <= values

    test.wait_until(f"{len(expected)} records in the group on {cluster.bootstrap}", has_all)
    return consumer, values


def run(test):
    source, target, sent = KafkaClient(test, address(SOURCE_KAFKA)), test.cluster, []

    def send_orders(per_partition=2):
        numbers = range(len(sent), len(sent) + per_partition * PARTITIONS)
        sent.extend(f"order-{number}".encode() for number in numbers)
        source.send(ORDERS, [
            {"key": str(number), "value": sent[number], "partition": number % PARTITIONS, "headers": {"number": str(number)}} for number in numbers])

    def await_copy(topic):
        original = contents(test.wait_until(f"the records of {topic} on Kafka", lambda: source.read(topic)))

        def whole_copy():
            copy = contents(target.read(topic))
            return len(copy) >= len(original) and copy

        expect(f"the copy of {topic}", original, test.wait_until(f"the copy of {len(original)} records of {topic}", whole_copy))

    source.create(ORDERS, PARTITIONS, {"retention.ms": "86400000"})
    source.create(CUSTOMERS, 1, {"cleanup.policy": "compact"})
    source.send(CUSTOMERS, [{"key": str(number % 10), "value": str(number)} for number in range(100)] + [{"key": "0", "value": None}])
    send_orders(BACKLOG)
    write_aborted_order(source)
    for deletion in source.admin.delete_records([TopicPartition(ORDERS, index, DELETED) for index in range(PARTITIONS)]).values():
        deletion.result()

    properties = {"kafka.bootstrap.servers": source.bootstrap, "duolog.bootstrap.servers": target.bootstrap}
    # This only shortens the start.
    properties["duolog.plugin.discovery"] = "service_load"
    if "," not in target.bootstrap:
        properties |= dict.fromkeys(REPLICATION_FACTORS, 1)
    test.start_application("org.apache.kafka.connect.mirror.MirrorMaker", properties, re.search(r"```properties\n(.*?)```", GUIDE.read_text(), re.S)[1])
    await_copy(ORDERS)
    await_copy(CUSTOMERS)
    expect("the copy's cleanup.policy", "compact", test.wait_until("a copied config", lambda: topic_config(target, CUSTOMERS, "cleanup.policy")))

    change = ConfigEntry("retention.ms", "172800000", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, ORDERS, incremental_configs=[change])
    source.admin.incremental_alter_configs([resource])[resource].result()
    test.wait_until("the copy of a changed config", lambda: topic_config(target, ORDERS, "retention.ms") == change.value, meanwhile=send_orders)

    # The group stops on Kafka while the producer continues.
    consumer, consumed = consume(test, source, set(sent[DELETED * PARTITIONS:]), {"auto.offset.reset": "earliest"})
    consumer.commit(asynchronous=False)
    consumer.close()
    send_orders(20)
    half = (BACKLOG - DELETED) // 2
    test.wait_until("the group's translated offsets", lambda: min(target.committed(GROUP, ORDERS), default=0) > half, meanwhile=send_orders)

    # This wait times out if a translated offset is too high.
    consumer, resumed = consume(test, target, set(sent[DELETED * PARTITIONS:]) - consumed, {})
    consumer.close()
    if len(repeated := resumed & consumed) > len(consumed) / 2:
        raise Failure(f"the group received {len(repeated)} of {len(consumed)} records again")
    test.log(f"the group missed no record, and received {len(repeated)} of {len(consumed)} again")
    await_copy(ORDERS)

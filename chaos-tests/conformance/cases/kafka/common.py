"""Helpers for the Kafka cases in Python. Each case takes HOST:PORT, and uses confluent-kafka unless noted otherwise."""
import sys
import time
import uuid

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from harness.case import check, finish
from harness.waits import pause_until

ADDRESS = sys.argv[1]
RUN = uuid.uuid4().hex[:8]
CONFIG = {"bootstrap.servers": ADDRESS, "log_level": 2}
admin = AdminClient(CONFIG)


def create(name, config=None):
    """Creates a topic of one partition, and returns its name in this run."""
    topic = f"{name}-{RUN}"
    admin.create_topics([NewTopic(topic, 1, 1, config=config or {})])[topic].result(60)
    time.sleep(1)
    return topic


def send(topic, values, config=None):
    """Returns the errors of the records that were not acknowledged."""
    producer, errors = Producer(CONFIG | (config or {})), []
    producer.list_topics(topic, 30)
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(120)
    return [error for error in errors if error is not None]


def consumer():
    return Consumer(CONFIG | {"group.id": RUN, "auto.offset.reset": "earliest", "enable.auto.commit": False})


def read(client, count):
    """Returns the requested number of records, or those that arrive within 30 s."""
    records, deadline = [], time.time() + 30
    while len(records) < count and time.time() < deadline:
        records += [record for record in client.consume(count - len(records), 0.3) if not record.error()]
    return records


def list_offset(topic, spec):
    (found,) = admin.list_offsets({TopicPartition(topic, 0): spec}).values()
    return found.result(30).offset


def log_start(topic):
    return list_offset(topic, OffsetSpec.earliest())


def log_end(topic):
    return list_offset(topic, OffsetSpec.latest())

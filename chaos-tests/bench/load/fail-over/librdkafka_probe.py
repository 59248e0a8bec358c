"""The probe on librdkafka. install.py describes its arguments and output."""
import contextlib
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_END, Consumer, KafkaException, Producer, TopicPartition

TUNED = {"socket.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 2000}
addresses, producers_topic, consumers_topic, pause_ms, *roles = sys.argv[1:]


def report(index, error=None):
    os.write(1, b"%d%s\n" % (index, b" failed" if error else b""))


def produce(config, index):
    producer = Producer(config)
    while True:
        producer.produce(producers_topic, b"probe", on_delivery=lambda error, _: report(index, error))
        # `flush` would skip the linger time.
        while len(producer):
            producer.poll(1)
        time.sleep(int(pause_ms) / 1000)


def consume(config, index):
    consumer = Consumer(config | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(consumers_topic, 0, OFFSET_END)])
    while True:
        if not consumer.poll().error():
            report(index)


def consume_in_group(config, index):
    consumer = Consumer(config | {"group.id": roles[index].removeprefix("member=")})
    consumer.subscribe([consumers_topic])
    while True:
        if not all(record.error() for record in [consumer.poll(), *consumer.consume(500, 0)]):
            with contextlib.suppress(KafkaException):
                if not any(partition.error for partition in consumer.commit(asynchronous=False)):
                    report(index)


for index, role in enumerate(roles):
    settings = {"bootstrap.servers": addresses, "log_level": 2} | (TUNED if role.endswith("_tuned") else {})
    target = produce if role.startswith("producer") else consume_in_group if role.startswith("member=") else consume
    threading.Thread(target=target, args=(settings, index), daemon=True).start()
sys.stdin.read()
os._exit(0)

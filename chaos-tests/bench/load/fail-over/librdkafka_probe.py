"""The probe on librdkafka. install.py describes its arguments and output."""
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

TUNED = {"socket.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 2000}
addresses, producers_topic, consumers_topic, pause_ms, *roles = sys.argv[1:]


def produce(config, line):
    producer = Producer(config)
    while True:
        producer.produce(producers_topic, b"probe", on_delivery=lambda error, _: error or os.write(1, line))
        # `flush` would skip the linger time.
        while len(producer):
            producer.poll(1)
        time.sleep(int(pause_ms) / 1000)


def consume(config, line):
    consumer = Consumer(config | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(consumers_topic, 0, OFFSET_END)])
    while True:
        if not consumer.poll().error():
            os.write(1, line)


for index, role in enumerate(roles):
    settings = {"bootstrap.servers": addresses, "log_level": 2} | (TUNED if role.endswith("_tuned") else {})
    threading.Thread(target=produce if role.startswith("producer") else consume, args=(settings, b"%d\n" % index), daemon=True).start()
sys.stdin.read()
os._exit(0)

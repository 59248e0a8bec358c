"""librdkafka's consumer with a rack. It takes the arguments of driver.py."""
import sys

from confluent_kafka import Consumer, TopicPartition

bootstrap, topic, rack = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "client.rack": rack, "auto.offset.reset": "error"})
consumer.assign([TopicPartition(topic, 0, 0)])
while not (record := consumer.poll()).error():
    print("record", record.value().decode(), flush=True)
sys.exit(str(record.error()))

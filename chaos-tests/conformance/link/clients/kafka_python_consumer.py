"""kafka-python: `consume BOOTSTRAP TOPIC GROUP`."""
import sys

from kafka import KafkaConsumer

bootstrap, topic, group = sys.argv[2:]
with open("read", "a", buffering=1) as file:
    for record in KafkaConsumer(topic, bootstrap_servers=bootstrap.split(","), group_id=group, auto_offset_reset="earliest"):
        print(record.value.decode(), record.partition, record.offset, file=file)

"""Records without a timestamp (-1, as copied from an old log) expire after retention.ms like all others.

kafka-python sends them. Based on redpanda #9820 and #1702.
"""
from confluent_kafka import TopicPartition
from kafka import KafkaProducer

from common import ADDRESS, check, consumer, create, finish, log_start, read, send, pause_until

config = {"retention.ms": "8000"}
untimed, timed = create("untimed", config), create("timed", config)
producer = KafkaProducer(bootstrap_servers=ADDRESS)
for _ in range(5):
    producer.send(untimed, b"x", partition=0, timestamp_ms=-1).get(30)
producer.close()
client = consumer()
client.assign([TopicPartition(untimed, 0, 0)])
check("timestamp as stored", [-1], [record.timestamp()[1] for record in read(client, 1)])
client.close()
send(timed, [b"x"] * 5)
pause_until(lambda: log_start(untimed) == log_start(timed) == 5, 50)
check("log start of records with timestamps", 5, log_start(timed))
check("log start of records without", 5, log_start(untimed))
finish()

"""Once a record is acknowledged with acks=all, the end offset is beyond it, also with min.insync.replicas=1.

Programs that write and then read up to the end rely on that. Based on librdkafka #2734.
"""
from confluent_kafka import Producer, TopicPartition

from common import CONFIG, check, consumer, create, finish

for config in ({}, {"min.insync.replicas": "1"}, {"min.insync.replicas": "1", "flush.messages": "1000"}):
    topic = create(f"end{len(config)}", config)
    producer, client, acked, behind = Producer(CONFIG | {"acks": "all", "linger.ms": 0}), consumer(), [], 0
    for _ in range(300):
        producer.produce(topic, b"x", partition=0, on_delivery=lambda _, record: acked.append(record.offset()))
        producer.flush(30)
        behind += client.get_watermark_offsets(TopicPartition(topic, 0), 30)[1] <= acked[-1]
    check(f"{config}: times of 300 that the end offset lacks the acknowledged record", 0, behind)
    client.close()
finish()

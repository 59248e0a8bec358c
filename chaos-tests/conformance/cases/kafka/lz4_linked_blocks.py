"""A batch in an LZ4 frame of linked blocks, the LZ4 library's default, is rejected: Java clients cannot decompress it.

The producer is kafka-python. Based on pykafka #914 and kafka-python #1476.
"""
import lz4.frame
from kafka import KafkaProducer
from kafka.errors import KafkaError
from kafka.record import default_records

from common import ADDRESS, check, create, finish, log_end

topic = create("linked")
default_records.lz4_encode = lambda data: lz4.frame.compress(data, block_linked=True)
producer = KafkaProducer(bootstrap_servers=ADDRESS, compression_type="lz4", enable_idempotence=False, retries=0)
try:
    producer.send(topic, b"an order line " * 15_000, partition=0).get(30)  # More than one block.
    seen = "stored"
except KafkaError as error:
    print("the producer gets", type(error).__name__)
    seen = "rejected"
producer.close()
check("the batch is", "rejected", seen)
check("log end", 0, log_end(topic))
finish()

"""A sequence older than the last five batches gets OUT_OF_ORDER_SEQUENCE_NUMBER (45).

A producer whose sequence has fallen back sends new records under such numbers. DUPLICATE_SEQUENCE_NUMBER (46) would tell it that they
are stored. The requests are written by hand. Based on KAFKA-15591 and kafkajs #598.
"""
import socket
import struct
import time

from kafka.record.default_records import DefaultRecordBatchBuilder

from common import admin, check, create, finish


def call(key, version, body):
    frame = struct.pack(">hhih", key, version, 1, -1) + body
    connection.sendall(struct.pack(">i", len(frame)) + frame)
    return responses.read(struct.unpack(">i", responses.read(4))[0])[4:]


def produce(sequence, value):
    """Returns the error code."""
    batch = DefaultRecordBatchBuilder(2, 0, False, producer_id, 0, sequence, 1 << 20)
    batch.append(0, None, None, value, [])
    data, name = bytes(batch.build()), topic.encode()
    body = struct.pack(f">hhiih{len(name)}siii", -1, -1, 30_000, 1, len(name), name, 1, 0, len(data)) + data
    return struct.unpack_from(">h", call(0, 7, body), 14 + len(name))[0]


topic = create("sequence")
metadata = admin.list_topics(topic, 30)
leader = metadata.brokers[metadata.topics[topic].partitions[0].leader]
connection = socket.create_connection((leader.host, leader.port), 30)
responses, error = connection.makefile("rb"), 1
while error:
    _, error, producer_id = struct.unpack_from(">ihq", call(22, 1, struct.pack(">hi", -1, 60_000)))
    time.sleep(0.2)
check("sequences 0 to 7", [0] * 8, [produce(sequence, b"first") for sequence in range(8)])
check("another record under sequence 0", 45, produce(0, b"never stored"))
finish()

"""A lag monitor finds __consumer_offsets among the topics, and reads past and new commits from it. Based on Redpanda #3106."""
import struct
import time

from confluent_kafka import OFFSET_BEGINNING, TopicPartition

from common import RUN, admin, check, consumer, create, finish

OFFSETS_TOPIC = "__consumer_offsets"


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def commit(offset):
    member.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def next_offset():
    key, deadline = b"\0\1" + string(RUN) + string(topic) + bytes(4), time.time() + 60
    while time.time() < deadline:
        if (record := monitor.poll(1)) is not None and record.key() == key:
            return struct.unpack_from(">q", record.value(), 2)[0]


topic, member, monitor = create("monitored"), consumer(), consumer()
member.subscribe([topic])
any(member.poll(1) or member.assignment() for _ in range(60))
commit(7)
partitions = admin.list_topics(timeout=30).topics[OFFSETS_TOPIC].partitions
monitor.assign([TopicPartition(OFFSETS_TOPIC, index, OFFSET_BEGINNING) for index in partitions])
check("the earlier commit", 7, next_offset())
commit(9)
check("the new commit", 9, next_offset())
monitor.close()
member.close()
finish()

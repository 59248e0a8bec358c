"""Retention and compaction spare what Kafka's active segment holds: a backfill, late events and the record before the last marker.

Based on KAFKA-20664, openmeter #5005 and quix-streams #1017.
"""
from common import *

DAY_MS = 86_400_000
CHANGELOG = {"cleanup.policy": "compact", "segment.ms": "10000", "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0"}
backfill, late = create("backfill", {"cleanup.policy": "compact"}), create("late", {"retention.ms": str(DAY_MS)})
idle, busy = create("idle", CHANGELOG), create("busy", CHANGELOG)
producer = Producer(CONFIG | {"transactional.id": f"newest-{RUN}", "batch.num.messages": 10})
producer.init_transactions(60)


def commit(topic, records):
    """Writes records of key, value and age in days in one transaction."""
    producer.begin_transaction()
    for key, value, age_days in records:
        producer.produce(topic, value, key, partition=0, timestamp=int(time.time() * 1000) - age_days * DAY_MS)
    producer.commit_transaction(60)


def offsets(topic):
    client = Consumer(CONFIG | {"group.id": RUN, "auto.offset.reset": "earliest", "enable.auto.commit": False, "enable.partition.eof": True})
    client.assign([TopicPartition(topic, 0)])
    found = []
    while (record := client.poll(30)) is not None and not record.error():
        found.append(record.offset())
    client.close()
    return found


def busy_topic_lost_its_tombstone():
    """Kafka removes tombstones only after a write."""
    commit(busy, [("filler", "1", 0)])
    return 2 not in offsets(busy)


# The backfill has no transaction, because Kafka would roll the segment at a marker with a current timestamp.
plain = Producer(CONFIG)
for number in range(100):
    plain.produce(backfill, str(number), "key", partition=0, timestamp=int(time.time() * 1000) - 30 * DAY_MS)
assert plain.flush(60) == 0
commit(late, [(None, "event", age_days) for age_days in [2] * 10 + [0] * 10])
for topic in (idle, busy):
    commit(topic, [("a", "1", 0), ("b", "1", 0), ("b", None, 0)])
pause_until(busy_topic_lost_its_tombstone, 180)
check("compaction has removed a tombstone that records follow", False, 2 in offsets(busy))
check("updates of the backfill", 100, len(offsets(backfill)))
check("records of the transaction with late events", 20, len(offsets(late)))
check("the last offset of the idle changelog", [2], offsets(idle)[-1:])
finish()

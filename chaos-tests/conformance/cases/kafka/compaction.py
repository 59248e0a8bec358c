"""Compaction leaves each key's last committed record at its offset, in every codec. A tombstone stays for delete.retention.ms."""
import random

from common import *

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
COMPACT = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
keeps_tombstones = create("compaction-keeps", COMPACT)
drops_tombstones = create("compaction-drops", COMPACT | {"delete.retention.ms": "1000"})
TOPICS = [keeps_tombstones, drops_tombstones]
choice = random.Random(0)
# Topic → key → (offset, key, value).
last = {topic: {} for topic in TOPICS}


def write(producer, keys, is_committed=True):
    """Writes one batch to both topics. A fifth of its records are tombstones."""
    def note(error, record):
        assert error is None, error
        if is_committed:
            last[record.topic()][record.key()] = (record.offset(), record.key(), record.value())

    for key in choice.choices(keys, k=40):
        value = None if choice.random() < 0.2 else f"{choice.random()} " * 10
        for topic in TOPICS:
            producer.produce(topic, value, key, partition=0, on_delivery=note)
    assert producer.flush(60) == 0


def survivors(topic):
    """Returns the records before the fillers. A read_uncommitted consumer would also receive aborted records."""
    client = Consumer(CONFIG | {"group.id": RUN, "enable.auto.commit": False, "isolation.level": "read_uncommitted"})
    client.assign([TopicPartition(topic, 0, 0)])
    records = []
    while (record := client.poll(30)) is not None and not (record.key() or b"").startswith(b"filler"):
        records += [] if record.error() else [(record.offset(), record.key(), record.value())]
    client.close()
    return records


shared_keys = [f"key-{index}" for index in range(30)]
for codec in CODECS:
    # Some keys belong to one codec, so that each codec has batches that lose a part of their records.
    keys = shared_keys + [f"{codec}-{index}" for index in range(30)]
    producer = Producer(CONFIG | {"compression.type": codec, "enable.idempotence": True, "linger.ms": 100})
    for _ in range(3):
        write(producer, keys)
producer = Producer(CONFIG | {"transactional.id": f"compaction-{RUN}", "compression.type": "lz4", "linger.ms": 100})
producer.init_transactions(60)
for is_committed in (False, True, False):
    producer.begin_transaction()
    write(producer, shared_keys + ([] if is_committed else ["only-aborted"] * 5), is_committed)
    (producer.commit_transaction if is_committed else producer.abort_transaction)(60)

expected = {
    keeps_tombstones: sorted(last[keeps_tombstones].values()),
    drops_tombstones: sorted(record for record in last[drops_tombstones].values() if record[2] is not None),
}
producer = Producer(CONFIG)


def is_compacted():
    """Kafka rolls its active segment and removes tombstones only after a write."""
    for topic in TOPICS:
        producer.produce(topic, "", f"filler-{time.time()}", partition=0)
    producer.flush(60)
    return all(len(survivors(topic)) <= len(expected[topic]) for topic in TOPICS)


pause_until(is_compacted, 180)
for topic in TOPICS:
    seen = survivors(topic)
    check(f"records missing from {topic}", [], [record[:2] for record in expected[topic] if record not in seen])
    check(f"other records in {topic}", [], [record[:2] for record in seen if record not in expected[topic]])
    check(f"the offsets of {topic} rise", True, all(left[0] < right[0] for left, right in zip(seen, seen[1:])))
    check(f"the log start of {topic}", 0, log_start(topic))
finish()

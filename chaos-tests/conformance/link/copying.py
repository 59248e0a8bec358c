"""What a link copies."""
from confluent_kafka import Producer
from confluent_kafka.admin import NewPartitions

from fixture import WAIT_LIMIT_S, expect, numbered


def codecs(test):
    """Every codec with both kinds of timestamp, and a record above the default limits."""
    topics = {f"{test.topic}-{kind}": kind for kind in ("CreateTime", "LogAppendTime")}
    for topic, kind in topics.items():
        test.source.create(topic, 1, {"message.timestamp.type": kind, "max.message.bytes": "5000000"})
    for codec in ("gzip", "snappy", "lz4", "zstd", "none"):
        test.source.producer = Producer(test.source.config | {"compression.type": codec, "message.max.bytes": 5_000_000})
        for topic in topics:
            test.source.send(topic, [*numbered(codec, 100), {"value": None}, {"value": b"x" * 3_000_000}])
    test.create_link()
    for topic in topics:
        expect("the number of records", 510, len(test.await_copy(topic)))
    test.link("verify")


def changes(test):
    """A later topic, partition, config and offset reset."""
    source, target, topic, later = test.source, test.target, test.topic, f"{test.topic}-later"
    test.mirror()
    source.create(later, 1)
    source.send(later, numbered("later", 5))
    source.configure(topic, "retention.ms", "86400000")
    source.admin.create_partitions([NewPartitions(topic, 3)])[topic].result()
    test.wait_until("the source's new partitions", lambda: len(source.producer.list_topics(topic, WAIT_LIMIT_S).topics[topic].partitions) == 3)
    source.send(topic, numbered("grown", 9, partitions=3))
    test.await_copy()
    test.await_copy(later)
    test.wait_until("the changed config", lambda: target.config_value(topic, "retention.ms") == "86400000")
    for offset in (7, 2):
        source.commit(test.name, topic, offset)
        test.wait_until(f"the group's offset {offset}", lambda: target.committed(test.name, topic)[0] == offset)


def deleted_records(test):
    """The log starts inside a batch, before and after the link's creation. A second topic has no records left."""
    source, topic, emptied = test.source, test.topic, f"{test.topic}-emptied"
    source.producer = Producer(source.config | {"linger.ms": 1000, "compression.type": "lz4"})
    for name, start in ((topic, 33), (emptied, 100)):
        source.create(name, 1)
        source.send(name, numbered("batch", 100))
        source.delete_records(name, start)
    test.create_link()
    for name, start in ((emptied, 100), (topic, 33), (topic, 66)):
        source.delete_records(name, start)
        test.wait_until(f"the log start {start}", lambda: test.target.starts(name) == {0: start})
        expect("the offsets", list(range(start, 100)), [record[1] for record in test.await_copy(name)])
    test.link("verify")
    test.link("promote", "--all", "--yes")
    test.target.send(emptied, numbered("new", 1))
    expect("the first new offset", [100], [record[1] for record in test.target.contents(emptied)])

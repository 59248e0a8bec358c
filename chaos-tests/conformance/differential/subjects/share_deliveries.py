"""ShareFetch and ShareAcknowledge (KIP-932). Each episode has its own topic and share group."""
import uuid

import batches
from values import SIDES

from . import log, transactions
from .share import ACCEPT, CLOSE, GAP, RECORD_LIMIT, REJECT, RELEASE, RENEW, Consumer, Group, batch

EPISODES_PER_SEED = 4


class Queue:
    """A partition with batches of `sizes` records, and two consumers of one group."""

    def __init__(self, session, sizes, configs=None):
        name = f"q{len(session.topics)}"
        self.session, self.group = session, Group(session, name, log.create(session, session.topic_name(name)), configs)
        self.partition = self.group.partitions[0]
        self.group.join("member")  # Kafka initializes a partition when it first assigns it.
        self.group.leave("member")
        self.consumers = Consumer(self.group, "first"), Consumer(self.group, "second")
        for size in sizes:
            self.produce(size)

    def produce(self, size, transactional_id=None, **fields):
        time_ms, end = self.session.clock.at(0), self.partition.end
        records = [batches.Record(delta, time_ms, b"key", b"%d" % (end + delta)) for delta in range(size)]
        data = batches.Batch(records, self.session.random.choice(batches.CODECS), **fields)
        log.produce(self.session, self.partition, data, "valid", 12, acks=-1, transactional_id=transactional_id)


def random_acknowledgements(session):
    random, limit = session.random, session.random.randint(2, 5)
    queue = Queue(session, [], {"share.delivery.count.limit": limit})
    held, available = {consumer: {} for consumer in queue.consumers}, 0
    for _ in range(12):
        consumer, size = random.choice(queue.consumers), random.randint(1, 6)
        queue.produce(size)
        counts = held[consumer]
        counts |= {offset: count for offset, count, _ in consumer.drain("after random acknowledgements", available + size)}
        ranges, available = [], 0
        for offset in sorted(random.sample(sorted(counts), random.randint(1, len(counts)))):
            kind = random.choice([ACCEPT, RELEASE, RELEASE, REJECT])
            available += counts.pop(offset) < limit and kind == RELEASE
            before = ranges.pop()["acknowledge_types"] if ranges and ranges[-1]["last_offset"] == offset - 1 else []
            ranges.append(batch(offset - len(before), offset, *before, kind))
        consumer.acknowledge("random types", *ranges)
        queue.group.describe_offsets("after an acknowledgement")


def wrong_acknowledgements(session):
    first, second = Queue(session, [5, 5, 5, 5]).consumers
    first.acquire("two batches", max_records=10)
    second.acquire("the third batch", max_records=5)
    first.acknowledge("valid", batch(0, 1, ACCEPT), batch(4, 4, REJECT))
    cases = {
        "below the start offset": [batch(0, 1, RELEASE)],
        "settled": [batch(4, 4, ACCEPT)],
        "held by another member": [batch(10, 14, ACCEPT)],
        "valid, then held by another member": [batch(5, 9, ACCEPT), batch(10, 10, ACCEPT)],
        "never acquired": [batch(15, 19, ACCEPT)],
        "beyond the log": [batch(100, 100, ACCEPT)],
        "last before first": [batch(6, 5, ACCEPT)],
        "descending": [batch(7, 8, ACCEPT), batch(5, 6, ACCEPT)],
        "overlapping": [batch(5, 8, ACCEPT), batch(7, 9, ACCEPT)],
        "no type": [batch(5, 6)],
        "too few types": [batch(5, 7, ACCEPT, ACCEPT)],
        "unknown type": [batch(5, 5, 5)],
        "negative type": [batch(5, 5, -1)],
        "renewal without the flag": [batch(5, 5, RENEW)],
    }
    for case, ranges in cases.items():
        first.acknowledge(case, *ranges)
    first.acknowledge("unknown topic", topics=first.topics(batch(0, 0, ACCEPT), topic_id=uuid.UUID(int=7)))
    first.acknowledge("unknown partition", topics=first.topics(batch(0, 0, ACCEPT), index=9))
    first.fetch("acquires despite a wrong acknowledgement", *cases["settled"])
    first.fetch("malformed acknowledgement", *cases["no type"])
    first.acknowledge("across the start offset", batch(0, 2, ACCEPT))
    first.fetch("valid", batch(3, 3, GAP), batch(15, 19, ACCEPT))
    first.acknowledge("still held", batch(5, 9, RELEASE))
    first.acknowledge("released", batch(5, 9, ACCEPT))
    second.drain("after wrong acknowledgements", 5)


def wrong_sessions(session):
    queue = Queue(session, [3])
    first, second = queue.consumers
    for call in (first.fetch, first.acknowledge):
        call("no session", share_session_epoch=1)
        call("closing no session", share_session_epoch=CLOSE)
        call("acknowledgement at epoch 0", batch(0, 0, ACCEPT))
    first.acquire("opening")
    for call in (first.fetch, first.acknowledge):
        call("future epoch", share_session_epoch=1000)
        call("epoch below -1", share_session_epoch=-2)
        for case, fields in {"no group": {"group_id": None}, "empty group": {"group_id": ""}, "no member": {"member_id": None},
                             "empty member": {"member_id": ""}, "long member": {"member_id": "m" * 37}}.items():
            call(case, **fields)
    first.acknowledge("nothing")
    first.fetch("previous epoch", share_session_epoch=1)
    queue.produce(2)
    first.acquire("the session's partitions", topics=[])
    queue.produce(2)
    first.fetch("forgetting", topics=[], forgotten_topics_data=[{"topic_id": queue.partition.topic_id, "partitions": [0]}])
    second.drain("after the holder forgot the partition", 2)
    first.acknowledge("forgotten partition", batch(0, 4, ACCEPT))
    first.fetch("unknown topic", share_session_epoch=0, topics=first.topics(topic_id=uuid.UUID(int=7)))
    first.fetch("unknown topic in the session", topics=[])
    first.fetch("unknown partition", share_session_epoch=0, topics=first.topics(index=9))


def closing(session):
    queue = Queue(session, [6], {"share.delivery.count.limit": 10})
    first, second = queue.consumers
    first.acquire("opening")
    first.fetch("opening again", share_session_epoch=0)
    first.acknowledge("closing", batch(0, 0, ACCEPT), share_session_epoch=CLOSE)
    first.fetch("closed session", share_session_epoch=2)
    second.drain("after ShareAcknowledge closed the session", 5)
    queue.produce(1)
    second.fetch("closing", batch(1, 1, ACCEPT), share_session_epoch=CLOSE)
    first.drain("after ShareFetch closed the session", 5)
    # Without another open session, Kafka may drop its cached deliveries before it has counted the last one.
    second.fetch("while another member holds every record")
    first.disconnect()
    second.drain("after the connection closed", 5)
    first.fetch("session of a closed connection")


def limits(session):
    first, second = Queue(session, [5] * 8).consumers
    first.acquire("less than a batch", max_records=1)
    first.acquire("more than a batch", max_records=6, batch_size=1)
    first.acquire("one byte", max_bytes=1)
    first.fetch("no records", max_records=0)
    first.acquire("record limit", max_records=2, share_acquire_mode=RECORD_LIMIT)
    second.acquire("record limit, within a batch", max_records=2, share_acquire_mode=RECORD_LIMIT)
    second.acquire("record limit, across batches", max_records=4, share_acquire_mode=RECORD_LIMIT)
    first.acknowledge("valid", batch(0, 4, RELEASE), batch(7, 7, RELEASE))
    second.acquire("record limit, released records", max_records=3, share_acquire_mode=RECORD_LIMIT)
    second.drain("released and new records", 15)


def window(session):
    first, second = Queue(session, [60] * 4, {"share.partition.max.record.locks": 100}).consumers
    first.acquire("up to the lock limit")
    second.fetch("at the lock limit")
    first.acknowledge("valid", batch(5, 5, RELEASE))
    first.acquire("a released record at the lock limit")
    first.acknowledge("all but the first", batch(1, 119, ACCEPT))
    second.fetch("behind one held record")
    first.acknowledge("the first", batch(0, 0, ACCEPT))
    second.drain("the next window", 120)


def shrinking(session):
    first, _ = Queue(session, [20]).consumers
    for last in (19, 19, 19, 9, 0):
        first.acquire("always released")
        first.acknowledge("valid", batch(0, last, RELEASE))
    first.acquire("after an exhausted record")


def renewal(session):
    only_renewing = {"is_renew_ack": True, "max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}
    first, second = Queue(session, [4, 4, 4]).consumers
    first.acquire("one batch", max_records=1)
    second.acquire("one batch", max_records=1)
    first.acknowledge("renewal", batch(0, 3, ACCEPT, RENEW, RENEW, RENEW), is_renew_ack=True)
    first.acknowledge("the flag without a renewal", batch(1, 1, ACCEPT), is_renew_ack=True)
    first.fetch("renewal", batch(2, 3, RENEW), **only_renewing)
    second.acknowledge("renewal by another member", batch(2, 3, RENEW), is_renew_ack=True)
    first.acknowledge("after a renewal", batch(2, 3, RELEASE))
    second.drain("after a renewal", 6)
    second.fetch("renewal that also fetches", batch(2, 3, RENEW), is_renew_ack=True)
    first, _ = Queue(session, [2], {"share.renew.acknowledge.enable": "false"}).consumers
    first.acquire("one batch")
    first.acknowledge("disabled renewal", batch(0, 1, RENEW), is_renew_ack=True)


def starts(session):
    for reset, count in (("latest", 0), ("by_duration:PT1H", 3)):
        queue = Queue(session, [3], {"share.auto.offset.reset": reset})
        first, _ = queue.consumers
        if not count:
            first.fetch("fixing the start", max_wait_ms=2000)
        queue.produce(2)
        first.drain(reset, count + 2)
    queue = Queue(session, [4, 4, 4])
    first, second = queue.consumers
    log.delete_records(session, queue.partition, 2, "valid")
    first.acquire("the log starts within a batch", max_records=1)
    first.acknowledge("valid", batch(2, 2, RELEASE))
    log.delete_records(session, queue.partition, 8, "valid")
    second.drain("the log start passed the start offset", 4)
    first.acknowledge("a deleted record", batch(3, 3, RELEASE))
    second.drain("after the release of a deleted record", 0)


def added_partition(session):
    """A partition that is added to a group's topic is read from its start."""
    queue = Queue(session, [], {"share.auto.offset.reset": "latest"})
    queue.partition = queue.group.add_partition()
    queue.produce(3)
    queue.group.join("member")
    first, _ = queue.consumers
    first.acquire("added partition", topics=first.topics(index=1))
    queue.group.leave("member")


def isolation(session):
    for level, counts in {"read_committed": (2, 3), "read_uncommitted": (7, 0)}.items():
        queue = Queue(session, [], {"share.isolation.level": level})
        producer = transactions.Producer(session.prefix + level, flow=2)
        coordinator = transactions.Scenario(session, [queue.partition], None, [producer])
        coordinator.find_coordinator(producer)
        coordinator.init(producer, is_valid=True)
        for index, is_committed in enumerate((False, True, True)):
            _, ids = coordinator.identity(producer, is_valid=True)
            queue.produce(2, flags=batches.TRANSACTIONAL, base_sequence=0, **ids)
            if index == 2:
                queue.produce(1)
                queue.consumers[0].drain(f"{level}, open transaction", counts[0])
            session.write("EndTxn", 5, "valid", committed=is_committed, **ids)
            coordinator.settle(producer)
        queue.consumers[0].drain(f"{level}, after the commit", counts[1])


def dead_letters(session):
    session.topics.append(topic := f"dlq.{session.prefix}letters")
    target = log.create(session, topic, configs={"errors.deadletterqueue.group.enable": "true"})[0]

    def letters(response):
        found = batches.decode(bytes(response["responses"][0]["partitions"][0]["records"] or b""))
        return {"records": [{"key": record["key"], "value": record["value"]} | {name.decode(): value.decode() for name, value in record["headers"]}
                            for item in found for record in item["records"]]}

    def check_letter(case):
        ends = [{"name": topic, "partitions": [{"partition_index": 0, "timestamp": log.LATEST}]}]
        for side in SIDES:
            session.wait_until(f"a dead letter on {side}",
                               lambda: session.query("ListOffsets", 1, topics=ends)[side]["topics"][0]["partitions"][0]["offset"] > target.end)
        log.fetch(session, target, target.end, f"dead letter, {case}", keep=letters)
        target.end += 1

    for copies in ("true", "false"):
        configs = {"share.delivery.count.limit": 2, "errors.deadletterqueue.topic.name": topic, "errors.deadletterqueue.copy.record.enable": copies}
        first, _ = Queue(session, [3], configs).consumers
        first.acquire("one batch")
        first.acknowledge("valid", batch(0, 2, ACCEPT, REJECT, RELEASE))
        check_letter("rejected")
        first.acquire("the last delivery")
        first.acknowledge("valid", batch(2, 2, RELEASE))
        check_letter("exhausted")


def reset(session):
    """Kafka drops its cached deliveries only when the last consumer disconnects."""
    queue = Queue(session, [4, 4])
    first, second = queue.consumers
    first.acquire("everything")
    first.acknowledge("closing", batch(0, 5, ACCEPT), batch(6, 7, RELEASE), share_session_epoch=CLOSE)
    first.disconnect()
    queue.group.alter_offsets("back into a batch", {0: 2})
    queue.group.describe_offsets("after a reset")
    second.drain("after a reset", 6)


EPISODES = [
    wrong_acknowledgements, wrong_sessions, closing, limits, window, shrinking, renewal, starts, added_partition, isolation, dead_letters,
    reset,
]


def deliver(session):
    for episode in (random_acknowledgements, *session.random.sample(EPISODES, EPISODES_PER_SEED)):
        with session.episode():
            episode(session)

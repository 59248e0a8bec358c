"""InitProducerId, and the sequences and epochs of idempotent producers (KIP-98, KIP-360)."""
from dataclasses import dataclass, field, replace

from values import SIDES

from . import log

SEQUENCE_MAX = 2**31 - 1


@dataclass
class Producer:
    """A producer's state in one partition. `stored` has its batches that Kafka has appended."""

    id: object
    epoch: int = 0
    sequence: int = 0
    stored: list = field(default_factory=list)


def produce_idempotently(session):
    partitions = log.create(session, session.topic_name("t"), 4)
    ids = []
    for partition in partitions:
        with session.episode():
            ids.append(init_producer_id(session, ids))
            producers = [Producer(producer_id) for producer_id in ids[-2:] if producer_id is not None]
            for _ in range(16 if producers else 0):
                produce(session, partition, session.random.choice(producers + producers[-1:] * 2))
            log.fetch(session, partition, partition.start, "idempotent batches")
            topic = {"name": partition.topic, "partition_indexes": [partition.index]}
            session.read("DescribeProducers", 0, "idempotent producers", topics=[topic])


def init_producer_id(session, earlier):
    """Returns the new id, or None after an error. An id that was allocated before keeps its old label, and so differs."""
    random = session.random
    known = next((producer_id for producer_id in earlier if producer_id is not None), 0)
    case, fields = random.choice([
        *[("new", {})] * 4,
        ("id 0, epoch 0", {"producer_id": 0, "producer_epoch": 0}),
        ("earlier id", {"producer_id": known, "producer_epoch": random.choice([0, 5, 32767])}),
        ("id without epoch", {"producer_id": known}),
        ("epoch without id", {"producer_epoch": 0}),
        ("time-out -1", {"transaction_timeout_ms": -1}),
        ("empty transactional id", {"transactional_id": ""}),
    ])
    version = random.randint(0 if case == "new" else 3, 5)
    fields = {"transactional_id": None, "transaction_timeout_ms": 60_000} | fields
    exchange = session.receive(session.send("InitProducerId", version, case, **fields))
    producer_id = None
    if all(exchange.responses[side].get("error_code") == 0 for side in SIDES):
        values = {side: exchange.responses[side]["producer_id"] for side in SIDES}
        producer_id = session.symbol(f"producer {len(earlier)}", values)
    session.check(exchange, is_write=True)
    return producer_id


def produce(session, partition, producer):
    random = session.random

    def batch(epoch=producer.epoch, sequence=producer.sequence):
        return log.random_batch(session, producer_id=producer.id, producer_epoch=epoch, base_sequence=sequence)

    choices = [
        *[("next sequence", batch())] * 10,
        ("sequence gap", batch(sequence=(producer.sequence + random.choice([1, 100])) & SEQUENCE_MAX)),
        ("negative sequence", batch(sequence=-1)),
        ("highest sequence", batch(sequence=SEQUENCE_MAX)),
        ("new epoch, sequence 0", batch(producer.epoch + random.randint(1, 2), 0)),
        ("new epoch, sequence not 0", batch(producer.epoch + 1, producer.sequence or 1)),
        ("old epoch" if producer.epoch > 0 else "epoch -1", batch(producer.epoch - 1)),
    ]
    if producer.stored:
        age = random.randrange(len(producer.stored))
        old, last = producer.stored[-1 - age], producer.stored[-1]
        window = "an old epoch" if old.producer_epoch != producer.epoch else "the last five" if age < 5 else "before the last five"
        longer = log.random_batch(session, len(last.records) + 1).records
        choices += [
            ("retry of the last batch", last),
            *[(f"retry of a batch of {window}", old)] * 3,
            ("last sequence with more records", replace(last, records=longer)),
        ]
    if partition.end > partition.start and random.random() < 0.05:
        log.delete_records(session, partition, -1, "up to the high watermark")
    case, chosen = random.choice(choices)
    case += ", first batch of the producer" * (not producer.stored) + ", empty log" * (partition.end == 0)
    case += ", after a batch with epoch -1" * (producer.epoch < 0)
    end = partition.end
    log.produce(session, partition, chosen, case + ", records deleted" * (partition.start > 0))
    if partition.end > end:
        producer.stored.append(chosen)
        producer.epoch, producer.sequence = chosen.producer_epoch, (chosen.base_sequence + len(chosen.records)) & SEQUENCE_MAX

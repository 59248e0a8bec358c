"""Produce, Fetch, ListOffsets, DeleteRecords and OffsetForLeaderEpoch."""
import cramjam
import lz4.frame

import batches
from batches import COMPRESS
from values import HOUR_MS, SIDES, Symbol

from . import log

# Topic configs that affect how a batch is handled.
TOPIC_CONFIGS = [
    {}, {}, {},
    {"message.timestamp.type": "LogAppendTime"},
    {"message.timestamp.before.max.ms": str(HOUR_MS)},
    {"message.timestamp.after.max.ms": str(4 * HOUR_MS)},
    {"max.message.bytes": "20000"},
    {"max.decompressed.message.bytes": "20000"},
    *({"compression.type": codec} for codec in ("uncompressed", "gzip", "snappy", "lz4", "zstd")),
]


def in_header(**fields):
    """A flaw that sets fields of the batch. A callable value is given the batch."""
    return lambda batch: vars(batch).update({name: value(batch) if callable(value) else value for name, value in fields.items()})


def in_record(index, **fields):
    """A flaw that sets fields of a record. A callable value is given the field's value."""

    def apply(batch):
        record = batch.records[index]
        vars(record).update({name: value(getattr(record, name)) if callable(value) else value for name, value in fields.items()})

    return apply


def compressed(codec, compress):
    return lambda batch: vars(batch).update(codec=codec, compress=compress)


def framed(frame):
    return lambda batch: vars(batch).update(frame=frame)


def in_two_frames(codec):
    return compressed(codec, lambda data: COMPRESS[codec](data[:9]) + COMPRESS[codec](data[9:]))


def lz4_with(**options):
    return compressed("lz4", lambda data: lz4.frame.compress(data, **{"block_linked": False, "store_size": False} | options))


def without_timestamps(batch):
    for record in batch.records:
        record.timestamp = -1


def with_linked_blocks(batch):
    batch.records[0].value = b"linked" * 12_000  # More than one block of 64 KiB.
    lz4_with(block_linked=True)(batch)


def with_offset_gap(batch):
    batch.records[-1].offset_delta += 1
    batch.last_offset_delta = len(batch.records)


def with_swapped_deltas(batch):
    batch.records[0].offset_delta, batch.records[1].offset_delta = 1, 0


def with_count(change):
    return in_header(count=lambda batch: len(batch.records) + change, last_offset_delta=lambda batch: len(batch.records) + change - 1)


# Each flaw changes a valid batch of at least two records. Kafka accepts some of the results.
FLAWS = {
    "wrong CRC": in_header(crc_error=1),
    "no records": in_header(records=[]),
    "count too high": in_header(count=lambda batch: len(batch.records) + 1),
    "count too low": in_header(count=lambda batch: len(batch.records) - 1),
    "count and last delta too high": with_count(1),
    "count and last delta too low": with_count(-1),
    "negative count": in_header(count=-1),
    "last delta too high": in_header(last_offset_delta=lambda batch: len(batch.records)),
    "last delta too low": in_header(last_offset_delta=0),
    "offset gap": with_offset_gap,
    "swapped offset deltas": with_swapped_deltas,
    "repeated offset delta": in_record(1, offset_delta=0),
    "base offset not 0": in_header(base_offset=7),
    "leader epoch set": in_header(leader_epoch=77),
    "max timestamp too low": in_header(max_timestamp=lambda batch: min(record.timestamp for record in batch.records) - 5),
    "max timestamp too high": in_header(max_timestamp=lambda batch: batch.records[0].timestamp + 2 * HOUR_MS),
    "max timestamp -1": in_header(max_timestamp=-1),
    "no timestamps": without_timestamps,
    "one record without timestamp": in_record(1, timestamp=-1),
    "negative timestamp": in_record(1, timestamp=-5),
    "timestamp 2 h ahead": in_record(1, timestamp=lambda time: time + 2 * HOUR_MS),
    "timestamp 2 h behind": in_record(0, timestamp=lambda time: time - 2 * HOUR_MS),
    "timestamp 2 h ahead, not in the header": lambda batch: (
        in_header(max_timestamp=batch.records[0].timestamp)(batch), in_record(1, timestamp=lambda time: time + 2 * HOUR_MS)(batch)),
    "LogAppendTime flag": in_header(flags=batches.LOG_APPEND_TIME),
    "transactional flag": in_header(flags=batches.TRANSACTIONAL),
    "control flag": in_header(flags=batches.CONTROL),
    "delete horizon flag": in_header(flags=batches.DELETE_HORIZON),
    "unused flag": in_header(flags=0x100),
    "unknown codec": in_header(codec="none", flags=5),
    "record attributes set": in_record(0, attributes=1),
    "record length too high": in_record(-1, length_error=1),
    "record length too low": in_record(0, length_error=-1),
    "null header key": in_record(0, headers=[(None, b"v")]),
    "header key not UTF-8": in_record(0, headers=[(b"\xff", b"v")]),
    "byte after the records": in_header(after_records=b"\0"),
    "large value": in_record(0, value=b"large" * 6_000),
    "epoch and sequence without producer id": in_header(producer_epoch=3, base_sequence=5),
    "two batches": framed(lambda data: data + data),
    "cut off": framed(lambda data: data[:-3]),
    "bytes after the batch": framed(lambda data: data + b"\0\0\0"),
    "empty records field": framed(lambda data: b""),
    "snappy without xerial framing": compressed("snappy", lambda data: bytes(cramjam.snappy.compress_raw(data))),
    "lz4 with checksums and size": lz4_with(content_checksum=True, block_checksum=True, store_size=True),
    "lz4 with linked blocks": with_linked_blocks,
    **{f"{codec} in two frames": in_two_frames(codec) for codec in ("gzip", "lz4", "zstd")},
    **{f"{codec} flag on plain records": compressed(codec, bytes) for codec in ("gzip", "lz4", "zstd")},
}


def create_topic(session, partitions):
    """Returns the partitions and a suffix for cases that names the topic's config."""
    configs = session.random.choice(TOPIC_CONFIGS)
    suffix = "".join(f" [{key}={value}]" for key, value in configs.items())
    return log.create(session, session.topic_name("t"), partitions, configs), suffix


def produce_flawed_batches(session):
    partitions, suffix = create_topic(session, 4)
    for partition in partitions:
        with session.episode():
            for name in session.random.sample(sorted(FLAWS), 6):
                codec = session.random.choice(["none", session.random.choice(batches.CODECS[1:])])
                batch = log.random_batch(session, session.random.randint(2, 4), codec=codec)
                FLAWS[name](batch)
                case, offset = name + ", compressed" * (batch.codec != "none") + suffix, partition.end
                if log.produce(session, partition, batch, case)["error_code"] == 0:
                    log.fetch(session, partition, offset, case)
            log.list_offset(session, partition, log.LATEST, "after flawed batches")


def produce_and_read(session):
    partitions, suffix = create_topic(session, 2)
    steps = [produce_valid] * 4 + [fetch, list_offsets] * 3 + [produce_oddly, delete_records, use_leader_epoch, use_unknown_partition]
    for partition in partitions:
        with session.episode():
            for _ in range(25):
                session.random.choice(steps)(session, partition, suffix)


def produce_valid(session, partition, suffix):
    log.produce(session, partition, log.random_batch(session), "valid" + suffix)


def produce_oddly(session, partition, suffix):
    case, codec, fields = session.random.choice([
        ("acks=2", "none", {"acks": 2}),
        ("acks=-2", "none", {"acks": -2}),
        ("acks=1 with time-out 0", "none", {"acks": 1, "timeout_ms": 0}),
        ("zstd before version 7", "zstd", {"version": session.random.randint(3, 6)}),
        ("transactional id, plain batch", "none", {"transactional_id": "id"}),
    ])
    if session.replicas and fields.get("acks") == 1:
        # As in `log.produce`, the next read could precede the high watermark.
        case, fields = "acks=-1", {}
    log.produce(session, partition, log.random_batch(session, codec=codec), case + suffix, **fields)


def fetch(session, partition, suffix):
    random = session.random
    inside = random.randint(partition.start, partition.end)
    case, offset, fields = random.choice([
        ("inside the log", inside, {}),
        ("inside the log", inside, {}),
        ("before version 10", inside, {"version": random.randint(4, 9)}),
        ("at the end", partition.end, {}),
        ("beyond the end", partition.end + random.choice([1, 1000]), {}),
        ("before the start", partition.start - 1, {}),
        ("partition limit of 1 byte", inside, {"item": {"partition_max_bytes": 1}}),
        ("response limit of 1 byte", inside, {"max_bytes": 1}),
        ("response limit of 0 bytes", inside, {"max_bytes": 0}),
        ("unknown session", inside, {"session_id": 12345, "session_epoch": 1}),
    ])
    log.fetch(session, partition, offset, case + suffix, **fields)


def list_offsets(session, partition, suffix):
    random = session.random
    case, timestamp = random.choice([
        ("earliest", log.EARLIEST), ("latest", log.LATEST), ("max timestamp", log.MAX_TIMESTAMP),
        ("earliest local", log.EARLIEST_LOCAL), ("latest tiered", log.LATEST_TIERED), ("unknown negative time", -20),
        ("time 0", 0), ("time after all records", session.clock.at(3 * HOUR_MS)),
        *[("by time", session.clock.at(random.randrange(52)))] * 5,
    ])
    log.list_offset(session, partition, timestamp, case + ", records deleted" * (partition.start > 0) + suffix)


def delete_records(session, partition, _suffix):
    case, offset = session.random.choice([
        *[("inside the log", session.random.randint(partition.start, partition.end))] * 3,
        ("up to the high watermark", -1), ("beyond the end", partition.end + 1), ("offset 0", 0), ("offset -2", -2),
    ])
    log.delete_records(session, partition, offset, case)


def use_leader_epoch(session, partition, _suffix):
    current = partition.leader_epoch
    future = Symbol("leader epoch + 1", {side: current.on(side) + 1 for side in SIDES})
    case, epoch = session.random.choice([("current leader epoch", current), ("future leader epoch", future)])
    log.fetch(session, partition, partition.end, case, item={"current_leader_epoch": epoch})
    log.list_offset(session, partition, log.LATEST, case, session.random.randint(4, 10), {"current_leader_epoch": epoch})
    item = {"partition": partition.index, "current_leader_epoch": session.random.choice([-1, epoch]), "leader_epoch": epoch}
    session.read("OffsetForLeaderEpoch", session.random.randint(2, 4), case, replica_id=-1,
                 topics=[{"topic": partition.topic, "partitions": [item]}])


def use_unknown_partition(session, partition, _suffix):
    case, index = session.random.choice([("unknown partition", 9), ("negative partition", -1)])
    unknown = log.Partition(partition.topic, partition.topic_id, index)
    log.produce(session, unknown, log.random_batch(session), case)
    log.fetch(session, unknown, 0, case)
    log.list_offset(session, unknown, log.LATEST, case)
    log.delete_records(session, unknown, 0, case)

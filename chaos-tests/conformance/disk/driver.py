"""The part disk: the disk use of Duolog's nodes must track the retained data. The tests run in turn on one new cluster."""
import os
import time
from contextlib import suppress
from pathlib import Path

from confluent_kafka import OFFSET_END, TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness import brokers, options
from harness.kafka_client import KafkaClient
from harness.results import Failure, run_tests
from harness.scenario import Scenario

MIB = 1 << 20
EMPTY_NODE_MIB = 64
# Each of the four broker groups may keep 16 MiB of dead data in its active segment.
FREED_NODE_MIB = EMPTY_NODE_MIB + 4 * 16
BULK_MIB, FREEING_LIMIT_S = 401, 60
# Each topic has a partition in every broker group that holds data.
PARTITIONS = 6
VALUE = os.urandom(16 << 10)
RECORDS_PER_MIB = MIB // len(VALUE)
STEADY_MIB_PER_S, STEADY_RETENTION_MS, SAMPLE_INTERVAL_S = 5, 10_000, 10
# Files expire before the cleaner can rewrite them, so the limit may be exceeded briefly.
SAMPLES_OVER_LIMIT_MAX = 2

# Only the two check intervals differ from the defaults.
duolog = brokers.Duolog(log_segment_size_bytes=None, broker_retention_check_interval_ms=2000, log_cleaner_interval_ms=2000)
data_dirs = list(Path().glob("node-?/data"))
client = KafkaClient(Scenario("disk"), duolog.bootstrap)


def disk_use(data_dir):
    """Returns the allocated MiB of a node: in total, and in its active segments. The reserve file counts as free space."""
    total = active = 0
    for directory, _, names in os.walk(data_dir):
        newest_segment = max((name for name in names if name.endswith(".segment")), default=None)
        for name in set(names) - {"reserve"}:
            with suppress(FileNotFoundError):
                size = Path(directory, name).stat().st_blocks * 512 / MIB
                total += size
                active += size * (name == newest_segment)
    return total, active


def largest_use():
    return max(disk_use(data_dir)[0] for data_dir in data_dirs)


def create(topic, retention_ms):
    client.create(topic, PARTITIONS, {"retention.ms": str(retention_ms)})
    return topic


def send(topic, count, first=0):
    client.send(topic, ({"value": VALUE, "key": str(number), "partition": number % PARTITIONS} for number in range(first, first + count)))


def retained_mib(topic):
    end, start = (sum(client.offsets(topic, spec).values()) for spec in (OffsetSpec.latest(), OffsetSpec.earliest()))
    return (end - start) / RECORDS_PER_MIB


def check_intact(topic, count):
    intact = sorted(int(record.key()) for record in client.read(topic) if record.value() == VALUE)
    if intact != list(range(count)):
        raise Failure(f"expected records 0 to {count - 1} in {topic}, found {len(intact)} intact ones")


def empty_node():
    print(f"empty_node: {(used := largest_use()):.0f} MiB")
    if used > EMPTY_NODE_MIB:
        raise Failure(f"an empty node takes {used:.0f} MiB; the limit is {EMPTY_NODE_MIB}")


def frees_bulk(name, retention_ms, remove):
    """Writes a large topic with 12 records of another topic in between. `remove` returns once the large topic's records are deletable."""
    bulk, kept = create(f"{name}-bulk", retention_ms), create(f"{name}-kept", -1)
    for number in range(12):
        send(kept, 1, number)
        send(bulk, -(-BULK_MIB * RECORDS_PER_MIB // 12))
    written = largest_use()
    if retention_ms < 0 and written < BULK_MIB:
        raise Failure(f"{BULK_MIB} MiB are retained, but the data directories have only {written:.0f} MiB")
    remove(bulk)
    begin = time.monotonic()
    while (used := largest_use()) > FREED_NODE_MIB:
        if time.monotonic() - begin > FREEING_LIMIT_S:
            raise Failure(f"a node takes {used:.0f} MiB after {FREEING_LIMIT_S} s; the limit is {FREED_NODE_MIB}")
        time.sleep(0.5)
    print(f"{name}: {written:.0f} MiB after the writes, {used:.0f} MiB {time.monotonic() - begin:.0f} s after the records became deletable")
    check_intact(kept, 12)


def delete_records(topic):
    for deletion in client.admin.delete_records([TopicPartition(topic, index, OFFSET_END) for index in range(PARTITIONS)]).values():
        deletion.result(60)


def steady_load():
    """Outside its active segments, a node may use twice the live bytes plus the size of an empty node."""
    short, kept = create("steady-short", STEADY_RETENTION_MS), create("steady-kept", -1)
    begin, seconds, samples_over = time.monotonic(), options.duration or 600, 0
    for second in range(1, seconds + 1):
        send(short, STEADY_MIB_PER_S * RECORDS_PER_MIB)
        send(kept, PARTITIONS, (second - 1) * PARTITIONS)
        time.sleep(max(0, begin + second - time.monotonic()))
        if second % SAMPLE_INTERVAL_S:
            continue
        live = retained_mib(short) + retained_mib(kept)
        total, active = max(map(disk_use, data_dirs), key=lambda use: use[0] - use[1])
        limit = 2 * live + active + EMPTY_NODE_MIB
        print(f"steady_load: {time.monotonic() - begin:4.0f} s, written {second * STEADY_MIB_PER_S:5} MiB, live {live:4.0f}, "
              f"on disk {total:4.0f}, in active segments {active:4.0f}, limit {limit:4.0f}")
        samples_over = samples_over + 1 if total > limit else 0
        if samples_over > SAMPLES_OVER_LIMIT_MAX:
            raise Failure(f"a node was over the limit in {samples_over} samples in a row; it takes {total:.0f} MiB for {live:.0f} live MiB")
    check_intact(kept, seconds * PARTITIONS)


TESTS = {
    "empty_node": empty_node,
    "retention": lambda: frees_bulk("retention", 5000, lambda _: time.sleep(5)),
    "topic_deletion": lambda: frees_bulk("topic_deletion", -1, lambda topic: client.admin.delete_topics([topic])[topic].result(60)),
    "delete_records": lambda: frees_bulk("delete_records", -1, delete_records),
    "steady_load": steady_load,
}
run_tests(TESTS, lambda name: TESTS[name]())

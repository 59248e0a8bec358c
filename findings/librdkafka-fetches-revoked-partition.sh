#!/bin/sh
# librdkafka 2.16.0 (confluent-kafka 2.16.2): a consumer that loses a partition while it looks up the offset for auto.offset.reset
# repeats the lookup, and then fetches the partition although it is not assigned. If the partition returns later, the application can
# receive those records, from below the group's committed offset. That needs a poll during the restart, so it happens only sometimes.
#
# The broker is librdkafka's mock cluster, with a round trip of 300 ms. The committed offset is 500. Output seen:
#   removed while fetching: state stopped, first offset 500
#   removed during the lookup: state active, first offset 0
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet confluent-kafka==2.16.2
"$dir/venv/bin/python" - <<'PYTHON'
import json, os, time, uuid
from confluent_kafka import Consumer, Producer, TopicPartition

COMMITTED, RECORDS, ATTEMPTS_MAX = 500, 1000, 100
# On one core, the polling thread can preempt the thread that restarts the partition.
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
mock = Producer({"test.mock.num.brokers": 1, "test.mock.broker.rtt": 300, "log_level": 0})
(broker,) = mock.list_topics("orders", timeout=30).brokers.values()
for _ in range(RECORDS):
    mock.produce("orders", b"order", partition=0)
mock.flush(30)


def reassign(removed_in_state):
    """Returns the fetch state while the partition is not assigned, and the first offset after its return."""
    partition = {}

    def note(statistics):
        partition.update(json.loads(statistics)["topics"].get("orders", {}).get("partitions", {}).get("0", {}))

    consumer = Consumer({
        "bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": uuid.uuid4().hex, "enable.auto.commit": False,
        "auto.offset.reset": "earliest", "statistics.interval.ms": 20, "stats_cb": note,
    })
    consumer.assign([TopicPartition("orders", 0)])
    while partition.get("fetch_state") != removed_in_state:
        consumer.poll(0.01)
    consumer.unassign()
    end = time.monotonic() + 4
    while time.monotonic() < end:
        consumer.poll(0.1)
    state = partition["fetch_state"]
    consumer.commit(offsets=[TopicPartition("orders", 0, COMMITTED)], asynchronous=False)
    consumer.assign([TopicPartition("orders", 0)])
    while not (records := consumer.consume(100, 0.1)):
        pass
    consumer.close()
    return state, records[0].offset()


control = reassign("active")
print("removed while fetching: state %s, first offset %d" % control)
for _ in range(ATTEMPTS_MAX):
    if (result := reassign("offset-wait"))[1] != COMMITTED:
        break
print("removed during the lookup: state %s, first offset %d" % result)
assert (control, result) == (("stopped", COMMITTED), ("active", 0))
PYTHON

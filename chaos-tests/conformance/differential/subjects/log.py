"""Topics and partitions, and the requests on them that several subjects need."""
import time
from dataclasses import dataclass, field

from batches import CODECS, Batch, Record
from values import SIDES, Symbol

TIMEOUT_MS = 30_000
EARLIEST, LATEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED = -2, -1, -3, -4, -5


@dataclass
class Partition:
    """`start` and `end` are Kafka's log start offset and log end offset."""

    topic: str
    topic_id: object
    index: int
    leader_epoch: object = -1
    start: int = 0
    end: int = 0
    timestamps: list = field(default_factory=list)


def new_topic(name, partitions=1, configs=None, **fields):
    """Returns an item of a CreateTopics request."""
    configs = [{"name": key, "value": value} for key, value in (configs or {}).items()]
    return {"name": name, "num_partitions": partitions, "replication_factor": 1, "assignments": [], "configs": configs} | fields


def assigned(replicas):
    """Returns the fields of a new topic whose partitions have these lists of replicas."""
    assignments = [{"partition_index": index, "broker_ids": nodes} for index, nodes in enumerate(replicas)]
    return {"num_partitions": -1, "replication_factor": -1, "assignments": assignments}


def create(session, name, partitions=1, configs=None):
    """Creates a topic whose records do not expire, and returns its partitions."""
    case = ", ".join(f"{key}={value}" for key, value in (configs or {}).items()) or "valid"
    topic = new_topic(name, partitions, {"retention.ms": "-1"} | (configs or {}))
    if session.replicas:
        topic |= assigned([session.replicas] * partitions)
    session.write("CreateTopics", session.random.randint(2, 4), case, topics=[topic], timeout_ms=TIMEOUT_MS)
    return discover(session, name)


def discover(session, name):
    """Waits until both brokers serve the topic, and returns its partitions."""
    found = {}
    for side, connection in session.connect().items():

        def is_served():
            found[side] = connection.call("Metadata", 12, topics=[{"name": name}], allow_auto_topic_creation=False)["topics"][0]
            queries = [{"partition_index": item["partition_index"], "timestamp": LATEST} for item in found[side]["partitions"]]
            ends = queries and connection.call("ListOffsets", 1, topics=[{"name": name, "partitions": queries}])
            return queries and all(item["error_code"] == 0 for item in ends["topics"][0]["partitions"])

        session.wait_until(f"the creation of a topic on {side}", is_served)
    topic_id = session.symbol(f"topic id {len(session.symbols)}", {side: found[side]["topic_id"] for side in SIDES})
    epochs = {side: {item["partition_index"]: item["leader_epoch"] for item in found[side]["partitions"]} for side in SIDES}
    return [
        Partition(name, topic_id, index, Symbol("leader epoch", {side: epochs[side][index] for side in SIDES}))
        for index in range(len(epochs[SIDES[0]]))
    ]


def random_batch(session, count=None, **fields):
    """Returns a valid batch. Its timestamps are near T and in no order."""
    random = session.random

    def data():
        return random.choice([None, b"", random.randbytes(3), random.randbytes(8) * random.randint(1, 40)])

    def headers():
        return [(random.choice([b"h", b"", "ключ".encode()]), data()) for _ in range(random.choice([0, 0, 1, 3]))]

    records = [
        Record(delta, session.clock.at(random.randrange(50)), data(), data(), headers())
        for delta in range(count or random.randint(1, 4))
    ]
    return Batch(records, **{"codec": random.choice(CODECS)} | fields)


def produce(session, partition, batch, case, version=None, **fields):
    """Returns Kafka's response for the partition."""
    version = version or session.random.randint(7 if getattr(batch, "codec", None) == "zstd" else 3, 13)
    topic = {"name": partition.topic, "topic_id": partition.topic_id, "partition_data": [{"index": partition.index, "records": batch}]}
    # With followers, the next read could precede the high watermark of `acks=1`.
    fields = {"acks": -1 if session.replicas else session.random.choice([1, -1]), "timeout_ms": TIMEOUT_MS} | fields
    response = session.write("Produce", version, case, topic_data=[topic], **fields)
    result = response["responses"][0]["partition_responses"][0] if "responses" in response else {"error_code": None}
    if result["error_code"] == 0 and result["base_offset"] >= partition.end:
        partition.end = result["base_offset"] + len(batch.records)
        partition.timestamps += [record.timestamp for record in batch.records]
        time.sleep(0.002)  # No two batches get the same append time.
    return result


def fetch(session, partition, offset, case, version=None, item=None, **fields):
    """`item` has more fields for the partition."""
    item = {"partition": partition.index, "fetch_offset": offset, "partition_max_bytes": 1 << 20} | (item or {})
    topic = {"topic": partition.topic, "topic_id": partition.topic_id, "partitions": [item]}
    fields = {"max_wait_ms": 0, "min_bytes": 0, "isolation_level": session.random.randint(0, 1), "forgotten_topics_data": []} | fields
    return session.read("Fetch", version or session.random.randint(10, 18), case, topics=[topic], **fields)


def list_offset(session, partition, timestamp, case, version=None, item=None):
    item = {"partition_index": partition.index, "timestamp": timestamp} | (item or {})
    return session.read(
        "ListOffsets", version or session.random.randint(1, 10), case, isolation_level=session.random.randint(0, 1),
        topics=[{"name": partition.topic, "partitions": [item]}], timeout_ms=TIMEOUT_MS)


def delete_records(session, partition, offset, case):
    topic = {"name": partition.topic, "partitions": [{"partition_index": partition.index, "offset": offset}]}
    response = session.write("DeleteRecords", session.random.randint(0, 2), case, topics=[topic], timeout_ms=TIMEOUT_MS)
    result = response["topics"][0]["partitions"][0]
    if result["error_code"] == 0:
        partition.start = result["low_watermark"]

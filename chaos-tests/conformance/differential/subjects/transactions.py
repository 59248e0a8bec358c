"""Transactions of version 1 (KIP-98) and version 2 (KIP-890), and their visibility to consumers.

Two producers share two partitions and a group. Markers are written after EndTxn has returned, so each step waits for them.
"""
from dataclasses import dataclass, field

import batches
from values import KAFKA, SIDES

from . import log, offsets

TIMEOUT_MAX_MS = 900_000
TRANSACTION_KEY = 1
TRANSACTIONAL_ID_NOT_FOUND = 105
UNKNOWN_PRODUCER = 2**40
# The request versions that belong to each transaction version.
VERSIONS = {
    1: {"Produce": (3, 11), "TxnOffsetCommit": (0, 4), "EndTxn": (0, 4)},
    2: {"Produce": (12, 13), "TxnOffsetCommit": (5, 5), "EndTxn": (5, 5)},
}


@dataclass
class Producer:
    """`epoch` and `state` are those of Kafka's coordinator. `last` has the last stored batch by partition index, and `written`
    the indexes that the open transaction has written to."""

    name: str
    flow: int
    id: object = None
    epoch: int = 0
    state: str = "new"
    last: dict = field(default_factory=dict)
    written: set = field(default_factory=set)


def transact(session):
    partitions = log.create(session, session.topic_name("t"), 2)
    group = session.group_name("g")
    offsets.commit_offset(session, group, partitions[0], "before any transaction")
    producers = [Producer(session.prefix + f"producer-{index}", session.random.randint(1, 2)) for index in range(2)]
    Scenario(session, partitions, group, producers).run()


class Scenario:
    def __init__(self, session, partitions, group, producers):
        self.session, self.random = session, session.random
        self.partitions, self.group, self.producers = partitions, group, producers

    def run(self):
        for producer in self.producers:
            self.find_coordinator(producer)
            self.init(producer, is_valid=True)
            self.settle(producer)
        writes = [self.produce] * 6 + [self.end] * 4 + [self.commit_offset] * 3 + [self.add_partitions, self.add_group, self.init]
        reads = [self.fetch] * 3 + [self.fetch_offsets] * 2 + [self.list_offset, self.describe, self.list, self.describe_producers]
        for _ in range(50):
            producer = self.random.choice(self.producers)
            self.random.choice(writes)(producer)
            self.settle(producer)
            for read in self.random.choices(reads, k=2):
                read(producer)
        for producer in self.producers:
            self.init(producer, is_valid=True)
            self.settle(producer)
        for partition in self.partitions:
            log.fetch(self.session, partition, 0, "after all transactions", isolation_level=1, keep=with_relevant_aborts)

    def await_description(self, producer, what, condition):
        """Waits on both sides. Returns Kafka's description."""
        found = {}
        for side, connection in self.session.connect().items():

            def holds():
                response = connection.call("DescribeTransactions", 0, transactional_ids=[producer.name])
                found[side] = response.get("transaction_states", [None])[0]
                return found[side] and condition(found[side])

            self.session.wait_until(f"{what} on {side}", holds)
        return found[KAFKA]

    def settle(self, producer):
        found = self.await_description(producer, "the end of a transaction", lambda item: not item["transaction_state"].startswith("Prepare"))
        producer.epoch, producer.state = found["producer_epoch"], found["transaction_state"]
        if producer.state != "Ongoing":
            producer.written.clear()

    def find_coordinator(self, producer):
        request = {"key_type": TRANSACTION_KEY, "key": producer.name}
        self.session.query("FindCoordinator", 3, **request)  # Kafka creates its transaction log now.
        self.await_description(producer, "the start of the coordinator", lambda item: item["error_code"] == TRANSACTIONAL_ID_NOT_FOUND)
        self.session.read("FindCoordinator", self.random.randint(1, 6), "transactional id", coordinator_keys=[producer.name], **request)

    def identity(self, producer, is_valid=False, with_future_epoch=True):
        """Returns a case, and the transactional id, producer id and epoch to send."""
        valid = {"transactional_id": producer.name, "producer_id": producer.id, "producer_epoch": producer.epoch}
        case, wrong = ("valid", {}) if is_valid or self.random.random() < 0.75 else self.random.choice([
            *[("previous epoch", {"producer_epoch": producer.epoch - 1})] * 3 * (producer.epoch > 0),
            *[("old epoch", {"producer_epoch": 0})] * (producer.epoch > 1),
            *[("future epoch", {"producer_epoch": producer.epoch + 5})] * with_future_epoch,
            ("wrong producer id", {"producer_id": UNKNOWN_PRODUCER}),
            ("unknown transactional id", {"transactional_id": producer.name + "-unknown"}),
        ])
        return f"{case}, version {producer.flow}, {producer.state}", valid | wrong

    def version(self, api, producer):
        return self.random.randint(*VERSIONS[producer.flow][api])

    def adds_first(self, producer):
        return producer.flow == 1 and self.random.random() < 0.8

    def init(self, producer, is_valid=False):
        known = {"producer_id": producer.id, "producer_epoch": producer.epoch}
        # Kafka aborts an ongoing transaction before it rejects a wrong epoch. Duolog only rejects it.
        is_idle = producer.state != "Ongoing"
        case, fields = ("without an id", {}) if is_valid else self.random.choice([
            *[("without an id", {}), ("own id and epoch", known)] * 3,
            *[("previous epoch", known | {"producer_epoch": producer.epoch - 1})] * (producer.epoch > 0 and is_idle),
            *[("future epoch", known | {"producer_epoch": producer.epoch + 5})] * is_idle,
            ("wrong producer id", known | {"producer_id": UNKNOWN_PRODUCER}),
            ("shorter time-out", {"transaction_timeout_ms": 600_000}),
            ("time-out out of range", {"transaction_timeout_ms": self.random.choice([-1, 0, TIMEOUT_MAX_MS + 1])}),
        ])
        version = self.random.randint(3 if "producer_id" in fields else 0, 5)
        fields = {"transactional_id": producer.name, "transaction_timeout_ms": TIMEOUT_MAX_MS} | fields
        exchange = self.session.exchange("InitProducerId", version, f"{case}, {producer.state}", **fields)
        if producer.id is None:
            producer.id = self.session.symbol(producer.name[-10:], {side: exchange.responses[side].get("producer_id") for side in SIDES})
        self.session.check(exchange, is_write=True)

    def add_partitions(self, producer, partition=None):
        """Only transaction version 1 has this request. With `partition` it is valid."""
        if producer.flow == 2:
            return
        case, identity = self.identity(producer, is_valid=partition is not None)
        topic = self.partitions[0].topic
        suffix, topics = ("", {topic: [partition.index]}) if partition else self.random.choice([
            *[("", {topic: [0, 1]})] * 2,
            (", unknown partition", {topic: [0, 9]}),
            (", unknown topic", {topic: [0], topic + "-unknown": [0]}),
        ])
        fields = identity | {"topics": [{"name": name, "partitions": indexes} for name, indexes in topics.items()]}
        fields = {f"v3_and_below_{name}": value for name, value in fields.items()}
        self.session.write("AddPartitionsToTxn", self.random.randint(0, 3), case + suffix, **fields)

    def add_group(self, producer, is_valid=False):
        if producer.flow == 1:
            case, identity = self.identity(producer, is_valid)
            self.session.write("AddOffsetsToTxn", self.random.randint(0, 4), case, group_id=self.group, **identity)

    def produce(self, producer):
        partition = self.random.choice(self.partitions)
        if self.adds_first(producer):
            self.add_partitions(producer, partition)
            self.settle(producer)
        # After Kafka has rejected a batch of a future epoch, it rejects the producer's next valid batch as out of order.
        case, identity = self.identity(producer, with_future_epoch=False)
        last, name = producer.last.get(partition.index), identity.pop("transactional_id")
        continues = last is not None and last.producer_epoch == identity["producer_epoch"]
        sequence = last.base_sequence + len(last.records) if continues else 0

        def batch(**fields):
            return log.random_batch(self.session, **identity | {"codec": "none", "flags": batches.TRANSACTIONAL, "base_sequence": sequence} | fields)

        suffix, chosen, name = ("", batch(), name) if not case.startswith("valid") else self.random.choice([
            *[("", batch(), name)] * 12,
            # After a retry of an earlier transaction's batch, Kafka rejects the next valid one as out of order.
            *[(", retry of the last batch", last, name)] * (continues and partition.index in producer.written),
            (", sequence gap", batch(base_sequence=sequence + 7), name),
            (", not transactional", batch(flags=0), None),
            (", no transactional id", batch(), None),
            (", another producer without an id", log.random_batch(self.session, codec="none"), None),
        ])
        end = partition.end
        log.produce(self.session, partition, chosen, case + suffix, self.version("Produce", producer), acks=-1, transactional_id=name)
        if partition.end > end and chosen.producer_id is producer.id:
            producer.last[partition.index] = chosen
            producer.written.update([partition.index] * bool(chosen.flags))

    def commit_offset(self, producer):
        partition, item = self.random.choice(self.partitions), {"committed_offset": self.random.randrange(1000)}
        if self.random.random() < 0.15:
            offsets.commit_offset(self.session, self.group, partition, "beside transactions", item=item)
            return
        if self.adds_first(producer):
            self.add_group(producer, is_valid=True)
            self.settle(producer)
        case, identity = self.identity(producer)
        version = self.version("TxnOffsetCommit", producer)
        suffix, wrong, member = ("", {}, {}) if not case.startswith("valid") else self.random.choice([
            *[("", {}, {})] * 9,
            (", unknown partition", {"partition_index": 9}, {}),
            (", metadata too long", {"committed_metadata": "m" * 4097}, {}),
            *[(", unknown member", {}, {"member_id": "stranger", "generation_id": 1})] * (version >= 3),
        ])
        item |= {"partition_index": partition.index, "committed_metadata": "note"} | wrong
        topics = [{"name": partition.topic, "partitions": [item]}]
        member = {"generation_id": -1, "member_id": "", "group_instance_id": None} | member
        self.session.write("TxnOffsetCommit", version, case + suffix, group_id=self.group, topics=topics, **identity, **member)

    def end(self, producer):
        case, identity = self.identity(producer)
        version, committed = self.version("EndTxn", producer), self.random.random() < 0.5
        self.session.write("EndTxn", version, f"{'commit' if committed else 'abort'}, {case}", committed=committed, **identity)
        if self.random.random() < 0.25:
            self.settle(producer)
            again = self.random.random() < 0.5
            case = f"{'commit' if again else 'abort'} after {'commit' if committed else 'abort'}, {case}"
            self.session.write("EndTxn", version, case, committed=again, **identity)

    def fetch(self, _producer):
        partition, level = self.random.choice(self.partitions), self.random.choice([0, 1, 1])
        # Markers are not counted in `end`, so one offset more may be a marker or out of range.
        offset = self.random.choice([0, self.random.randint(0, partition.end + 1)])
        log.fetch(self.session, partition, offset, f"isolation level {level}", self.random.randint(4, 18), isolation_level=level,
                  keep=with_relevant_aborts)

    def list_offset(self, _producer):
        case, timestamp = self.random.choice([("latest", log.LATEST)] * 2 + [("by time", self.session.clock.at(self.random.randrange(60)))])
        log.list_offset(self.session, self.random.choice(self.partitions), timestamp, f"{case}, with transactions")

    def fetch_offsets(self, producer):
        topics = self.random.choice([None, [{"name": self.partitions[0].topic, "partition_indexes": [0, 1]}]])
        offsets.fetch_offsets(self.session, self.group, topics, f"with transactions, {producer.state}", self.random.randint(6, 9))

    def describe(self, producer):
        def keep(response):
            """Kafka shows the group as a partition of __consumer_offsets."""
            for item in response.get("transaction_states", []):
                topics = [topic for topic in item["topics"] if topic["topic"] != "__consumer_offsets"]
                item["topics"] = [topic | {"partitions": sorted(topic["partitions"])} for topic in topics]
            return response

        names = [producer.name] + self.random.choice([[], [], [producer.name + "-unknown"], [""]])
        self.session.read("DescribeTransactions", 0, f"version {producer.flow}, {producer.state}", keep=keep, transactional_ids=names)

    def list(self, producer):
        def keep(response):
            listed = response.get("transaction_states", [])
            return response | {"transaction_states": [item for item in listed if item["transactional_id"].startswith(self.session.prefix)]}

        case, version, fields = self.random.choice([
            ("all", 0, {}),
            ("by state", 0, {"state_filters": self.random.choice([["Ongoing"], ["Empty", "CompleteCommit"], ["CompleteAbort", "ongoing"]])}),
            ("by producer id", 0, {"producer_id_filters": [producer.id]}),
            ("open for an hour", 1, {"state_filters": ["Ongoing"], "duration_filter": 3_600_000}),
            ("by pattern", 2, {"transactional_id_pattern": self.random.choice([".*producer-0", "producer-0", ""])}),
            ("invalid pattern", 2, {"transactional_id_pattern": "("}),
        ])
        fields = {"state_filters": [], "producer_id_filters": []} | fields
        self.session.read("ListTransactions", self.random.randint(version, 2), case, keep=keep, **fields)

    def describe_producers(self, _producer):
        def keep(response):
            for topic in response.get("topics", []):
                for partition in topic["partitions"]:
                    for item in partition["active_producers"]:
                        del item["coordinator_epoch"]
            return response

        topics = [{"name": self.partitions[0].topic, "partition_indexes": [0, 1]}]
        self.session.read("DescribeProducers", 0, "transactional producers", keep=keep, topics=topics)


def with_relevant_aborts(response):
    """Drops the aborted transactions that begin after the last fetched batch. Kafka may list them, and consumers do not use them."""
    for topic in response.get("responses", []):
        for partition in topic["partitions"]:
            last = max((batch["base_offset"] for batch in batches.decode(bytes(partition["records"] or b""))), default=-1)
            if aborted := partition["aborted_transactions"]:
                partition["aborted_transactions"] = [item for item in aborted if item["first_offset"] <= last]
    return response

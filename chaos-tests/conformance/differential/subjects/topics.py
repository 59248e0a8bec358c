"""CreateTopics, DeleteTopics, CreatePartitions and Metadata: the life cycle of a topic."""
import uuid

from values import SIDES, Symbol

from . import log

UNKNOWN_ID = uuid.UUID(int=0x1234_5678_9ABC_DEF0_1234)


def life_cycle(session):
    topic = Topic(session)
    steps = [topic.create, topic.create, topic.delete, topic.grow, topic.describe, topic.use]
    for _ in range(6):
        topic.validate_creation()
    topic.create()
    for _ in range(12):
        session.random.choice(steps)()


class Topic:
    """`partitions` is empty while the topic does not exist. `deleted` has the partitions of its last incarnation."""

    def __init__(self, session):
        self.session, self.random = session, session.random
        self.name = session.topic_name("a.b")
        self.partitions, self.deleted = [], []
        brokers = session.query("Metadata", 12, topics=[])
        self.node = Symbol("node", {side: brokers[side]["brokers"][0]["node_id"] for side in SIDES})

    @property
    def state(self):
        return "existing topic" if self.partitions else "deleted topic" if self.deleted else "unknown topic"

    def send_creation(self, case, topics, validate_only):
        # The configs in the response belong to the subject "configs".
        exchange = self.session.send("CreateTopics", self.random.randint(2, 7), case, topics=topics, timeout_ms=log.TIMEOUT_MS,
                                     validate_only=validate_only)
        return self.session.check(self.session.receive(exchange), not validate_only, keep=lambda response: response | {
            "topics": [item | {"configs": None, "topic_id": item.get("topic_id") is not None} for item in response.get("topics", [])]})

    def validate_creation(self):
        def assigned(*replicas, first=0, **fields):
            assignments = [{"partition_index": first + index, "broker_ids": ids} for index, ids in enumerate(replicas)]
            return {"num_partitions": -1, "replication_factor": -1, "assignments": assignments} | fields

        case, fields = self.random.choice([
            ("valid", {}),
            ("0 partitions", {"num_partitions": 0}),
            ("-2 partitions", {"num_partitions": -2}),
            ("default replication factor", {"replication_factor": -1}),
            ("replication factor 0", {"replication_factor": 0}),
            ("replication factor -2", {"replication_factor": -2}),
            ("more replicas than nodes", {"replication_factor": 2}),
            ("empty name", {"name": ""}),
            ("name of dots", {"name": self.random.choice([".", ".."])}),
            ("illegal character", {"name": self.name + self.random.choice(" /%|é")}),
            ("name of 249 characters", {"name": self.name.ljust(249, "x")}),
            ("name of 250 characters", {"name": self.name.ljust(250, "x")}),
            ("assignment", assigned([self.node], [self.node])),
            ("assignment and counts", assigned([self.node], num_partitions=1, replication_factor=1)),
            ("assignment to an unknown node", assigned([77])),
            ("assignment to one node twice", assigned([self.node, self.node])),
            ("assignment without replicas", assigned([])),
            ("assignment without partition 0", assigned([self.node], first=1)),
            ("same topic twice", {}),
        ])
        topics = [log.new_topic(self.name) | fields] * (2 if case == "same topic twice" else 1)
        self.send_creation(case, topics, validate_only=True)

    def create(self):
        if self.partitions and self.random.random() < 0.5:
            self.send_creation("name that collides by . and _", [log.new_topic(self.name.replace(".", "_"))], validate_only=True)
            return
        topic = log.new_topic(self.name, self.random.randint(1, 2), {"retention.ms": "-1"})
        if self.send_creation(self.state, [topic], validate_only=False)["topics"][0]["error_code"] == 0:
            self.partitions = log.discover(self.session, self.name)
            self.use()

    def delete(self):
        topic_id = (self.partitions or self.deleted)[0].topic_id
        case, version, topics = self.random.choice([
            *[("by name", self.random.randint(1, 6), [{"name": self.name}])] * 2,
            *[("by id", 6, [{"name": None, "topic_id": topic_id}])] * 2,
            ("by unknown id", 6, [{"name": None, "topic_id": UNKNOWN_ID}]),
            ("by name and id", 6, [{"name": self.name, "topic_id": topic_id}]),
            ("by neither name nor id", 6, [{"name": None}]),
            ("same name twice", self.random.randint(1, 6), [{"name": self.name}] * 2),
            ("illegal name", self.random.randint(1, 6), [{"name": self.name + "/"}]),
        ])
        response = self.session.write("DeleteTopics", version, f"{case}, {self.state}", topics=topics,
                                      topic_names=[topic["name"] for topic in topics], timeout_ms=log.TIMEOUT_MS)
        if any(item["error_code"] == 0 for item in response["responses"]):
            self.partitions, self.deleted = [], self.partitions
            self.session.await_metadata()

    def grow(self):
        count = len(self.partitions)
        case, fields = self.random.choice([
            *[("one more", {})] * 3,
            ("same count", {"count": count}),
            ("fewer", {"count": count - 1}),
            ("assignment", {"assignments": [{"broker_ids": [self.node]}]}),
            ("assignment to an unknown node", {"assignments": [{"broker_ids": [77]}]}),
            ("too many assignments", {"assignments": [{"broker_ids": [self.node]}] * 2}),
            ("same topic twice", {}),
        ])
        topics = [{"name": self.name, "count": count + 1, "assignments": None} | fields] * (2 if case == "same topic twice" else 1)
        validate_only = self.random.random() < 0.3
        response = self.session.write("CreatePartitions", self.random.randint(0, 3), f"{case}, {self.state}", topics=topics,
                                      timeout_ms=log.TIMEOUT_MS, validate_only=validate_only)
        if response["results"][0]["error_code"] == 0 and not validate_only:
            self.session.await_metadata()
            self.partitions += log.discover(self.session, self.name)[count:]

    def describe(self):
        # Auto-creation is off, because Kafka performs it asynchronously. Versions before 4 cannot turn it off.
        version = self.random.randint(1 if self.partitions else 4, 13)
        case, version, topics = self.random.choice([
            *[("by name", version, [{"name": self.name}])] * 3,
            ("same name twice", version, [{"name": self.name}] * 2),
            ("illegal name", version, [{"name": self.name + "/"}]),
            ("by id", self.random.randint(12, 13), [{"name": None, "topic_id": (self.partitions or self.deleted)[0].topic_id}]),
            ("by unknown id", self.random.randint(12, 13), [{"name": None, "topic_id": UNKNOWN_ID}]),
        ])
        exchange = self.session.send("Metadata", version, f"{case}, {self.state}", topics=topics, allow_auto_topic_creation=False,
                                     include_topic_authorized_operations=self.random.random() < 0.2)
        self.session.check(self.session.receive(exchange), is_write=False, keep=without_node_ids)

    def use(self):
        choices = [(self.state, self.random.choice(self.partitions or self.deleted))]
        if self.partitions and self.deleted:
            choices.append(("id of the topic before it was recreated", self.deleted[0]))
        case, partition = self.random.choice(choices)
        by_id = {"version": 13} if case != self.state else {}
        log.produce(self.session, partition, log.random_batch(self.session), case, **by_id)
        log.fetch(self.session, partition, 0, case, **by_id)
        log.list_offset(self.session, partition, log.LATEST, self.state)


def without_node_ids(response):
    """Returns the topics of a Metadata response. A has-leader flag and replica counts replace the node ids."""

    def partition(item):
        counts = {name: len(item[name]) for name in ("replica_nodes", "isr_nodes")}
        return item | counts | {"leader_id": item["leader_id"] >= 0}

    if "topics" not in response:
        return response
    return {"topics": [topic | {"partitions": list(map(partition, topic["partitions"]))} for topic in response["topics"]]}

"""Three Kafka nodes and three Duolog nodes with the same topic, consumer groups and open transaction."""
import wire
from batches import Batch, Record
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness import brokers, options
from harness.waits import eventually, wait_until
from session import Session
from subjects import log
from values import DUOLOG, KAFKA, SIDES, Clock, Symbol

NODES, VICTIM = (0, 1, 2), 2
TOPIC, TRANSACTION = "orders", "open"
# Enough for every node to coordinate some.
GROUPS = [f"group-{number}" for number in range(12)]
# Each partition has this many plain records, and then one of the open transaction.
STABLE_END = 3
DEBUGGING_REPLICA = -2
LIMIT_S = 120


class Clusters:
    """Partition N of the topic prefers node N. `replicas` has the replicas of each partition, and `live` the running nodes."""

    def __init__(self):
        brokers.start_peer(brokers.KAFKA, len(NODES))
        self.duolog = brokers.Duolog(len(NODES))
        self.addresses = {
            KAFKA: [brokers.address(brokers.KAFKA + 10 * node) for node in NODES], DUOLOG: [node["kafka"] for node in self.duolog.nodes]}
        self.live, self.clock = list(NODES), Clock()
        # Duolog completes the lists.
        self.create(DUOLOG, [[node] for node in NODES])
        self.replicas = [partition["replica_nodes"] for partition in self.topic(DUOLOG)["partitions"]]
        self.create(KAFKA, self.replicas)
        self.settle(end=0)
        self.producers = [self.fill(side) for side in SIDES]
        self.settle()
        self.topic_id = Symbol("topic id", {side: self.topic(side)["topic_id"] for side in SIDES})
        self.producer_id = Symbol("producer id", {side: self.active_producer(side) for side in SIDES})

    def bootstrap(self, side):
        return ",".join(self.addresses[side][node] for node in self.live)

    def at(self, node):
        """Returns the addresses by side. `node` is an id, or the ids by side."""
        return {side: self.addresses[side][node[side] if isinstance(node, dict) else node] for side in SIDES}

    def session(self, name, node=0):
        session = Session(self.at(node), 0, name, options.trace)
        session.clock, session.symbols = self.clock, [self.topic_id, self.producer_id]
        return session

    def call(self, side, node, api, version, **fields):
        connection = wire.Connection(side, self.addresses[side][node])
        try:
            return connection.call(api, version, **fields)
        finally:
            connection.close()

    def topic(self, side, node=0):
        topic = self.call(side, node, "Metadata", 12, topics=[{"name": TOPIC}], allow_auto_topic_creation=False)["topics"][0]
        topic["partitions"].sort(key=lambda partition: partition["partition_index"])
        return topic

    def active_producer(self, side):
        described = self.call(side, 0, "DescribeProducers", 0, topics=[{"name": TOPIC, "partition_indexes": [0]}])
        return described["topics"][0]["partitions"][0]["active_producers"][0]["producer_id"]

    def create(self, side, replicas):
        response = self.call(side, 0, "CreateTopics", 4, topics=[log.new_topic(TOPIC, **log.assigned(replicas))], timeout_ms=log.TIMEOUT_MS)
        assert response["topics"][0]["error_code"] == 0, response

    def fill(self, side):
        """Returns the producer of the open transaction."""
        batch = Batch([Record(delta, self.clock.at(delta), b"key", b"value") for delta in range(STABLE_END)])
        config = {"bootstrap.servers": self.bootstrap(side), "log_level": 0}
        producer = Producer(config | {"transactional.id": TRANSACTION, "transaction.timeout.ms": 900_000})
        producer.init_transactions(LIMIT_S)
        producer.begin_transaction()
        for node in NODES:
            data = {"name": TOPIC, "partition_data": [{"index": node, "records": batch}]}
            self.call(side, node, "Produce", 9, topic_data=[data], acks=-1, timeout_ms=log.TIMEOUT_MS)
            # The old timestamp makes the transaction a candidate for `find-hanging`.
            producer.produce(TOPIC, b"open", partition=node, timestamp=self.clock.at(STABLE_END))
        assert producer.flush(LIMIT_S) == 0
        for group in GROUPS:
            consumer = Consumer(config | {"group.id": group})
            offsets = [TopicPartition(TOPIC, index, 1) for index in NODES]
            # A new cluster's coordinators may still be starting or moving, and librdkafka does not retry NOT_COORDINATOR.
            wait_until("the coordinator", lambda: consumer.committed(offsets[:1], LIMIT_S), LIMIT_S, retried=KafkaException)
            wait_until("the commit", lambda: consumer.commit(offsets=offsets, asynchronous=False), LIMIT_S, retried=KafkaException)
            consumer.close()
        return producer

    def kill_victim(self):
        brokers.run_peer_script(brokers.KAFKA, "kill-node", str(VICTIM))
        self.duolog.kill(VICTIM)
        self.live.remove(VICTIM)
        self.settle()

    def settle(self, end=STABLE_END + 1):
        """Waits until every running node knows the others, the leaders and the high watermarks, and has loaded its coordinators."""
        def check(side, node):
            listed = sorted(broker["node_id"] for broker in self.call(side, node, "Metadata", 12, topics=[])["brokers"])
            partitions = self.topic(side, node)["partitions"]
            assert listed == self.live and partitions, f"{side} lists the nodes {listed} and the partitions {partitions}"
            for index, partition in enumerate(partitions):
                leaders = [index] if index in self.live else self.live
                assert sorted(partition["isr_nodes"]) == self.live and partition["leader_id"] in leaders, f"{side}: {partition}"
            topic = {"topic": TOPIC, "partitions": [{"partition": index} for index in NODES]}
            fetched = self.call(side, node, "Fetch", 12, replica_id=DEBUGGING_REPLICA, topics=[topic], forgotten_topics_data=[])
            assert all(item["high_watermark"] == end for item in fetched["responses"][0]["partitions"]), f"{side}: {fetched}"
            assert self.call(side, node, "ListGroups", 3)["error_code"] == 0, f"{side} lists no groups"
            assert self.call(side, node, "InitProducerId", 1, transactional_id=None)["error_code"] == 0, f"{side} has no producer ids"

        eventually(lambda: [check(side, node) for side in SIDES for node in self.live], LIMIT_S)

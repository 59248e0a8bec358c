"""The part share-clients: two share consumers of each client work off a topic, first undisturbed and then with a killed node.

A worker takes BOOTSTRAP NAME, where NAME is its topic and its group. It prints "record KEY DELIVERY_COUNT" for each delivery,
acknowledges as the record's value says, and exits on any error. "retry" releases only the first delivery.
"""
import subprocess
from collections import defaultdict
from contextlib import closing

import wire
from harness import brokers, install, options
from harness.kafka_client import KafkaClient
from harness.results import run_tests
from harness.scenario import Scenario
from session import GROUP_RESOURCE

WORKERS = {
    "java": lambda: [*install.java("clients", "share/Worker.java"), "Worker", "batch_optimized"],
    "java_record_limit": lambda: [*install.java("clients", "share/Worker.java"), "Worker", "record_limit"],
    "librdkafka": lambda: install.python("share/librdkafka_worker.py"),
    "franz_go": lambda: install.go("share/franz_worker.go"),
}
PARTITIONS, DELIVERY_LIMIT = 3, 5
ACTIONS = ["accept", "retry"] * 8 + ["renew", "reject", "release"] + ["accept"] * 31
DELIVERIES = {"accept": 1, "renew": 1, "reject": 1, "retry": 2, "release": DELIVERY_LIMIT}
# A needless election would repeat deliveries.
LONG_LEASE = "[raft]\nelection_timeout_min_ms = 4000\nelection_timeout_max_ms = 5000\n"


def call(node, api, version, **fields):
    with closing(wire.Connection(None, broker.nodes[node]["kafka"])) as connection:
        if "connection" in (response := connection.call(api, version, **fields)):
            raise ConnectionError(f"node {node} did not respond to {api}")
    return response


class Queue:
    """A topic, its share group and its dead letters. A record's key is its index in `actions`. `node` is a running node."""

    def __init__(self, scenario, command):
        self.scenario, self.name, self.actions, self.node = scenario, scenario.name, [], 0
        self.client, self.dead_letters = KafkaClient(scenario, broker.bootstrap), f"dlq.{self.name}"
        self.client.create(self.name, PARTITIONS)
        self.client.create(self.dead_letters, 1, {"errors.deadletterqueue.group.enable": "true"})
        configs = {"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": self.dead_letters,
                   "errors.deadletterqueue.copy.record.enable": "true"}
        configs = [{"name": name, "value": value} for name, value in configs.items()]
        response = call(self.node, "AlterConfigs", 2, resources=[{"resource_type": GROUP_RESOURCE, "resource_name": self.name, "configs": configs}])
        assert response["responses"][0]["error_code"] == 0, response
        self.workers = [scenario.start(f"worker-{index}", *command, broker.bootstrap, self.name) for index in range(2)]
        scenario.wait_until("a stable assignment", self.is_assigned)

    def coordinator(self):
        return call(self.node, "FindCoordinator", 3, key=self.name)["node_id"]

    def is_assigned(self):
        group = call(self.coordinator(), "ShareGroupDescribe", 1, group_ids=[self.name])["groups"][0]
        ready = [item for item in group["members"] if item["member_epoch"] == group["group_epoch"] and item["assignment"]["topic_partitions"]]
        return len(ready) == len(self.workers)

    def send(self):
        """Returns the keys."""
        keys = range(len(self.actions), len(self.actions) + len(ACTIONS) * PARTITIONS)
        self.actions += ACTIONS * PARTITIONS
        # Long keys make the batches so large that a redelivery omits their other records.
        self.client.send(self.name, [{"key": f"{key:01000}", "value": self.actions[key], "partition": key % PARTITIONS} for key in keys])
        return keys

    def settle(self):
        """Waits until no record is left, and checks the dead letters. Returns the delivery counts that the workers saw, by key."""
        def lags():
            group = call(self.coordinator(), "DescribeShareGroupOffsets", 1, groups=[{"group_id": self.name, "topics": None}])["groups"][0]
            return [partition["lag"] for topic in group["topics"] for partition in topic["partitions"]]

        def dead():
            return {int(record.key()) for record in self.client.read(self.dead_letters)}

        self.scenario.wait_until("a lag of 0", lambda: lags() == [0] * PARTITIONS)
        failed = {key for key, action in enumerate(self.actions) if action in ("reject", "release")}
        found = self.scenario.wait_until("the dead letters", lambda: (keys := dead()) >= failed and keys)
        assert found == failed, f"the accepted records {found - failed} are dead letters"
        counts = defaultdict(list)
        for key, count in (event for worker in self.workers for event in worker.events("record")):
            counts[int(key)].append(int(count))
        return counts

    def check(self, undisturbed):
        """Every record was delivered. Those with the keys `undisturbed` were delivered exactly as often as their action implies."""
        counts = self.settle()
        for key, action in enumerate(self.actions):
            seen, needed = sorted(counts[key]), DELIVERIES[action]
            is_right = seen == list(range(1, needed + 1)) if key in undisturbed else seen and min(needed, 2) <= seen[-1] <= DELIVERY_LIMIT
            assert is_right, f"record {key} ({action}) had the delivery counts {seen}"


def run(name):
    with Scenario(name) as scenario:
        queue = Queue(scenario, WORKERS[name]())
        undisturbed = queue.send()
        queue.check(undisturbed)
        assert all(worker.events("record") for worker in queue.workers), "a worker received nothing"
        if options.peer:
            return
        # Each node leads one of the partitions, so this kills a leader too.
        victim = queue.coordinator()
        queue.node = (victim + 1) % len(broker.nodes)
        queue.send()
        subprocess.check_output(broker.dev("kill", victim))
        try:
            queue.send()
            queue.check(undisturbed)
        finally:
            subprocess.check_output(broker.dev("restart", victim))
        scenario.wait_until("a leader on every node", lambda: all(map(brokers.is_leader, broker.nodes)))
        queue.send()
        queue.check(undisturbed)


broker = brokers.kafka() if options.peer else brokers.Duolog(3, lambda node: LONG_LEASE)
run_tests(WORKERS, run)

"""What the tests of the link share."""
import json
import re
import subprocess
import threading
from functools import cache
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec, ResourceType

from harness import brokers, install, options
from harness.kafka_client import REQUEST_LIMIT_S, KafkaClient
from harness.scenario import Scenario
from stateful.application import expect

WAIT_LIMIT_S = 120
installing = threading.Lock()
compile_java = cache(install.java)


def java(sources, main_class):
    with installing:
        return [*compile_java("clients,classic", sources), main_class]


def contents(records):
    return sorted((each.partition(), each.offset(), each.key(), each.value(), each.timestamp(), each.headers()) for each in records)


def numbered(prefix, count, partitions=1):
    return [{"key": f"{prefix}-{number}", "value": f"{prefix}-{number}", "partition": number % partitions, "headers": {"number": str(number)}}
            for number in range(count)]


class Cluster(KafkaClient):
    def create(self, topic, partitions, config=None):
        super().create(topic, partitions, config)
        self.ends(topic)

    def ends(self, topic):
        return self.scenario.wait_until(f"the ends of {topic}", lambda: self.offsets(topic, OffsetSpec.latest()))

    def starts(self, topic):
        return self.offsets(topic, OffsetSpec.earliest())

    def contents(self, topic):
        return self.scenario.wait_until(f"the records of {topic}", lambda: [contents(self.read(topic))])[0]

    def config_value(self, topic, name):
        resource = ConfigResource(ResourceType.TOPIC, topic)
        return self.admin.describe_configs([resource], request_timeout=REQUEST_LIMIT_S)[resource].result()[name].value

    def configure(self, topic, name, value):
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)])
        self.admin.incremental_alter_configs([resource])[resource].result()

    def delete_records(self, topic, offset):
        for deletion in self.admin.delete_records([TopicPartition(topic, 0, offset)]).values():
            deletion.result()

    def commit(self, group, topic, offset):
        consumer = self.consumer(group)
        self.scenario.wait_until("a commit", lambda: consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False))
        consumer.close()


class Transactions:
    """A transactional producer. `committed` has the topic, partition, offset, key and value of each committed record."""

    def __init__(self, cluster, codec="none"):
        self.producer = Producer(cluster.config | {"transactional.id": cluster.scenario.name, "compression.type": codec})
        self.producer.init_transactions(WAIT_LIMIT_S)
        self.committed, self.open = [], []

    def begin(self, records_by_topic):
        def on_delivery(error, record):
            if not error:
                self.open.append((record.topic(), record.partition(), record.offset(), record.key(), record.value()))

        self.open = []
        self.producer.begin_transaction()
        for topic, records in records_by_topic.items():
            for record in records:
                self.producer.produce(topic, **record, on_delivery=on_delivery)
        self.producer.flush(WAIT_LIMIT_S)
        return self

    def commit(self):
        """Aborts the transaction if the failure of a node requires that."""
        try:
            self.producer.commit_transaction()
            self.committed += self.open
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            self.abort()

    def abort(self):
        self.producer.abort_transaction()


class Test(Scenario):
    """The link has the test's name, and so has its topic."""

    def __init__(self, name, duolog, source_nodes):
        super().__init__(name, WAIT_LIMIT_S, interval_s=0.5)
        self.topic, self.duolog, self.target = name, duolog, Cluster(self, duolog.bootstrap)
        self.source = Cluster(self, ",".join(brokers.address(brokers.KAFKA + 10 * node) for node in range(source_nodes)))

    def __exit__(self, *error):
        super().__exit__(*error)
        self.log(self.link("status", exit_code=None).stdout)
        self.link("delete", "--delete-topics", "--accept-loss", "--yes", exit_code=None)
        # These clients would keep connecting to a stopped Kafka.
        del self.source, self.target

    def run(self, *arguments, exit_code=0):
        """Runs `duolog`. None accepts any exit code."""
        result = subprocess.run([options.binary, *map(str, arguments), "--bootstrap", self.duolog.bootstrap], stdin=subprocess.DEVNULL,
                                capture_output=True, text=True, timeout=WAIT_LIMIT_S)
        result.text = result.stdout + result.stderr
        with (self.directory / "commands").open("a") as transcript:
            print("$ duolog", *arguments, f"\n{result.text}", file=transcript)
        assert exit_code in (None, result.returncode), f"duolog {' '.join(arguments[:2])} exited with {result.returncode}: {result.text}"
        return result

    def link(self, verb, *arguments, exit_code=0):
        return self.run("link", verb, self.name, *arguments, exit_code=exit_code)

    def create_link(self, *arguments, source=None, topics=None, exit_code=0):
        return self.link("create", "--source", source or self.source.bootstrap, "--topics", topics or f"{self.topic}(-.*)?",
                         "--sync-interval", "1s", *arguments, exit_code=exit_code)

    def mirror(self, partitions=1):
        """Creates the topic with ten records per partition, and a link that has copied them."""
        self.source.create(self.topic, partitions)
        self.source.send(self.topic, numbered("first", 10 * partitions, partitions))
        self.create_link()
        return self.await_copy()

    def status(self):
        """Returns the status of the topic."""
        result = self.link("status", "--topic", self.topic, "--output", "json", exit_code=None)
        if not result.stdout:
            raise OSError(result.stderr)
        return json.loads(result.stdout)["topics"][0]

    def await_states(self, *states):
        """Returns the status of the partitions once they have these states."""
        def partitions():
            seen = self.status()["partitions"]
            return tuple(partition["state"] for partition in seen) == states and seen

        return self.wait_until(f"the states {states}", partitions)

    def await_copy(self, topic=None):
        """Waits for the source's ends, and compares the committed records. Returns them."""
        topic = topic or self.topic
        self.wait_until(f"the copy of {topic}", lambda: self.target.offsets(topic, OffsetSpec.latest()) == self.source.offsets(topic, OffsetSpec.latest()))
        expect(f"the copy of {topic}", original := self.source.contents(topic), self.target.contents(topic))
        return original

    def await_metric(self, name, value):
        """Waits for the sum of the link's series over all nodes."""
        def of_node(node):
            with build_opener(ProxyHandler({})).open(node["url"] + "/metrics", timeout=REQUEST_LIMIT_S) as metrics:
                return sum(map(float, re.findall(rf'^{name}{{.*link="{self.name}".*}} (\S+)', metrics.read().decode(), re.M)))

        self.wait_until(f"{name} = {value}", lambda: sum(map(of_node, self.duolog.nodes)) == value)

    def kafka_node(self, verb, node):
        brokers.run_peer_script(brokers.KAFKA, f"{verb}-node", str(node))

    def source_partitions(self, topic):
        return self.source.admin.list_topics(timeout=REQUEST_LIMIT_S).topics[topic].partitions.values()


def expect_text(pattern, text):
    assert re.search(pattern, text), f"expected /{pattern}/ in: {text}"

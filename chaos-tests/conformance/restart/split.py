"""The part rocketmq-split: splits of broker groups must not disturb Senders.java and Receivers.java."""
import json
import subprocess
from collections import defaultdict

from harness import brokers, install, options
from harness.kafka_client import KafkaClient
from harness.results import run_tests
from harness.scenario import Scenario
from harness.waits import eventually
from senders import LONG_LEASE, Senders, addresses

TOPICS = ("normal", "fifo")
# Four in each data broker group, so that a child can split again.
PARTITIONS = 12


def command(duolog, *arguments):
    return json.loads(subprocess.check_output([options.binary, *map(str, arguments), "--bootstrap", duolog.bootstrap, "--output", "json"]))


def check_moved(duolog, children):
    for topic in TOPICS:
        moved = [each for each in command(duolog, "topic", "describe", topic)["partitions"] if each["broker_group"] in children]
        assert {each["broker_group"] for each in moved} == children, f"one of the groups {children} has no partition of {topic}"
        assert any(each["high_watermark"] for each in moved), f"only empty partitions of {topic} have moved"


def by_key(messages):
    """Returns the last words of each key's messages, without repetitions. Asynchronous sends do not use their key."""
    words = defaultdict(list)
    for kind, key, word in dict.fromkeys(messages):
        if kind != "asynchronous":
            words[kind, key].append(word)
    return words


def await_deliveries(senders, receivers):
    """Waits for the messages that are acknowledged now, and checks the order of their first deliveries. Returns all their deliveries."""
    sent = set(map(tuple, senders.process.events("sent")))

    def deliveries():
        received = [message for message in map(tuple, receivers.events("received")) if message in sent]
        missing = sent - set(received)
        assert not missing, f"{len(missing)} messages were not consumed, such as {min(missing)}"
        return received

    received = eventually(deliveries, limit_s=60)
    for key, numbers in by_key(received).items():
        assert numbers == sorted(numbers, key=int), f"the messages of {key} are out of order: {numbers}"
    return received


def run(name):
    java = install.java("clients,classic", "restart/*.java")
    with brokers.running, Scenario(name) as scenario:
        duolog = brokers.Duolog(3, directory=scenario.directory, **LONG_LEASE)
        for topic in TOPICS:
            command(duolog, "topic", "create", topic, "--partitions", PARTITIONS, "--config", f"message.type={topic.upper()}")
        receivers = scenario.start("receivers", *java, "Receivers", *addresses(duolog))
        scenario.await_event("queues", [receivers])
        senders = Senders(scenario, java, duolog)
        await_deliveries(senders, receivers)

        groups = {each["broker_group"] for each in command(duolog, "topic", "describe", "normal")["partitions"]}
        for _ in range(2):
            groups = {command(duolog, "cluster", "split", "--broker-group", group, "--yes")["child"] for group in groups}
            eventually(lambda: check_moved(duolog, groups))
            senders.await_sends(f"with the groups {groups}")
            await_deliveries(senders, receivers)
            scenario.log("the deliveries")
        senders.await_sends("after the deliveries")
        senders.process.kill()
        received = await_deliveries(senders, receivers)

        routes = set(map(tuple, receivers.events("queues")))
        assert list(map(len, routes)) == [PARTITIONS], f"the classic queues have changed: {routes}"
        # An equal route could still map a queue id to another partition.
        client = KafkaClient(scenario, duolog.bootstrap)
        stored = ((*record.value().decode().split()[:2], record.partition()) for topic in TOPICS for record in client.read(topic))
        for key, partitions in by_key(stored).items():
            assert len(partitions) == 1, f"the messages of {key} are in the partitions {partitions}"
        print(f"{name}: {senders.sent().total()} sends, and none failed; {len(received)} deliveries")


run_tests(("twice",), run)

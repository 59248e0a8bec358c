"""The part ipv6: three nodes that listen only on ::1 serve librdkafka, both Java clients of RocketMQ, and the command line."""
import subprocess
from urllib.request import ProxyHandler, build_opener

from harness import brokers, install, options
from harness.kafka_client import KafkaClient
from harness.results import run_tests
from harness.scenario import Scenario
from harness.waits import eventually
from senders import LONG_LEASE, Senders, addresses

TOPICS = ("normal", "fifo")


def run(name):
    java = install.java("clients,classic", "restart/*.java")
    with brokers.running, Scenario(name) as scenario:
        duolog = brokers.Duolog(3, directory=scenario.directory, flags=["--listen", "::1"], **LONG_LEASE)
        assert duolog.bootstrap.startswith("[::1]:"), f"the nodes are at {duolog.bootstrap}"
        for topic in TOPICS:
            duolog.run("topic", "create", topic, "--partitions", "6", "--config", f"message.type={topic.upper()}")
        receivers = scenario.start("receivers", *java, "Receivers", *addresses(duolog))
        scenario.await_event("queues", [receivers])
        senders = Senders(scenario, java, duolog)
        senders.await_sends("on IPv6")
        senders.process.kill()
        sent = set(map(tuple, senders.process.events("sent")))

        def check_delivered():
            missing = sent - set(map(tuple, receivers.events("received")))
            assert not missing, f"{len(missing)} messages were not consumed, such as {min(missing)}"

        eventually(check_delivered, limit_s=60)

        # A restarted node must find the others again.
        with duolog.without_node(1):
            subprocess.run([options.binary, "produce", "normal", "--bootstrap", duolog.bootstrap], input=b"from command line", check=True)
        client = KafkaClient(scenario, duolog.bootstrap)
        stored = {tuple(record.value().decode().split()) for topic in TOPICS for record in client.read(topic)}
        missing = (sent | {("from", "command", "line")}) - stored
        assert not missing, f"librdkafka did not read {len(missing)} messages, such as {min(missing)}"
        with build_opener(ProxyHandler({})).open(duolog.nodes[0]["url"] + "/api/v1/topics", timeout=30) as response:
            assert b"fifo" in response.read(), "the HTTP API does not list the topics"
        print(f"{name}: {len(sent)} messages were sent, delivered and read")


run_tests(("loopback",), run)

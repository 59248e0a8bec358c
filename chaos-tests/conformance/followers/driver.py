"""The part follower-fetching: consumers read from the follower in their rack, and return to the leader when that replica moves.

A consumer takes BOOTSTRAP TOPIC RACK. It reads partition 0 from the start, prints "record VALUE" for each record, and exits on
any error. Each has its own topic, so the metrics of the nodes show where it has read.
"""
import re
from urllib.request import ProxyHandler, build_opener

from confluent_kafka.admin import NewTopic

from harness import brokers, install, options
from harness.kafka_client import KafkaClient
from harness.results import run_tests
from harness.scenario import Scenario
from harness.waits import eventually

CONSUMERS = {
    "java": lambda: [*install.java("clients", "followers/RackConsumer.java"), "RackConsumer"],
    "librdkafka": lambda: install.python("followers/librdkafka_consumer.py"),
    "franz-go": lambda: install.go("followers/franz_consumer.go"),
}
# This broker group prefers the node LEADER.
GROUP, LEADER, FOLLOWER, OTHER, SPARE = 3, 0, 1, 2, 3
RECORDS_PER_STEP = 20
# An election would also send the consumers back to the leader.
LONG_LEASE = "[raft]\nelection_timeout_min_ms = 4000\nelection_timeout_max_ms = 5000\n"


def settings(node):
    return f'rack = "rack-{node}"\n{LONG_LEASE}'


def start_spare(scenario):
    """`duolog dev` has three nodes, and a replica needs a fourth one to move to."""
    names = ("kafka", "rocketmq", "http", "grpc", "remoting")
    ports = {name: options.port_base + brokers.NODE_DISTANCE * SPARE + 10 * index for index, name in enumerate(names)}
    member = re.search(r'^grpc = (".*")', (duolog.directory / "node-0/node.toml").read_text(), re.M)[1]
    config = scenario.directory / "node.toml"
    config.write_text("\n".join([
        'cluster_name = "local"', f"node_id = {SPARE}", f'data_dir = "{scenario.directory}/data"', f"join = [{member}]", settings(SPARE),
        "[listen]", *(f'{name} = "127.0.0.1:{port}"' for name, port in ports.items()),
        "[[nodes]]", f"id = {SPARE}", 'host = "127.0.0.1"', *(f"{name}_port = {port}" for name, port in ports.items())]))
    scenario.start("node", options.binary, "start", "--config", config)
    scenario.wait_until("the fourth node", lambda: get(f"http://127.0.0.1:{ports['http']}/health"))


def get(url):
    with build_opener(ProxyHandler({})).open(url, timeout=10) as response:
        return response.read().decode()


def served(node, topic):
    found = re.search(rf'^duolog_topic_records_out_total{{topic="{topic}"}} (\d+)', get(duolog.nodes[node]["url"] + "/metrics"), re.M)
    return int(found[1]) if found else 0


def move(*nodes):
    duolog.run("cluster", "balancer", "move", "--broker-group", str(GROUP), "--to", ",".join(map(str, nodes)))


def run(name):
    command, values = CONSUMERS[name](), []
    with Scenario(name, wait_limit_s=60) as scenario:
        client = KafkaClient(scenario, duolog.bootstrap)

        def send():
            new = [str(len(values) + index) for index in range(RECORDS_PER_STEP)]
            client.send(name, [{"value": value} for value in new])
            values.extend(new)

        def await_records():
            scenario.wait_until("the records", lambda: len(consumer.events("record")) >= len(values))
            assert [value for value, in consumer.events("record")] == values, "records were lost, repeated or reordered"

        def check_read_from(node):
            before = served(node, name)
            send()
            await_records()
            assert served(node, name) - before >= RECORDS_PER_STEP, f"node {node} has not served the records"

        move(LEADER, FOLLOWER, OTHER)
        client.admin.create_topics([NewTopic(name, 1, replica_assignment=[[LEADER]])])[name].result()
        send()
        consumer = scenario.start("consumer", *command, duolog.bootstrap, name, f"rack-{FOLLOWER}")
        await_records()
        eventually(lambda: check_read_from(FOLLOWER))
        move(LEADER, SPARE, OTHER)
        check_read_from(LEADER)


duolog = brokers.Duolog(3, settings)
duolog.run("cluster", "balancer", "pause")
with Scenario("spare") as spare:
    start_spare(spare)
    run_tests(CONSUMERS, run)

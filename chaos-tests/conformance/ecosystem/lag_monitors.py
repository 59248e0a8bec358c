"""Burrow, KMinion and Kafka's formatters follow the commits of three kinds of group, also while each node is killed in turn."""
import json
import os
import re
from contextlib import closing

from confluent_kafka import TopicPartition
from harness import KAFKA_SH, install
from tool import ENDS, PORT, http

KINDS = ("classic", "consumer", "empty")


def follow(test, lags, check_members=lambda: None):
    """`lags` returns a group's lag by partition. The topic has the test's name, and so has the start of each group's name."""
    topic, (classic, modern, empty) = test.name, (f"{test.name}-{kind}" for kind in KINDS)

    def advance(offset):
        for group, client in clients.items():
            offsets = [TopicPartition(topic, index, offset) for index in range(len(ENDS))]
            test.wait_until(f"the commit of {group}", lambda: client.commit(offsets=offsets, asynchronous=False))
        for group in clients:
            test.await_value(f"the lag of {group}", {index: end - offset for index, end in enumerate(ENDS)}, lambda: lags(group))

    clients = {classic: test.member(classic, topic), modern: test.member(modern, topic, "consumer"), empty: test.cluster.consumer(empty)}
    with closing(clients[classic]), closing(clients[modern]), closing(clients[empty]):
        advance(4)
        check_members()
        for node in range(len(test.duolog.nodes)):
            with test.duolog.without_node(node):
                advance(5 + node)
    test.wait_until("the deletion", lambda: test.cluster.admin.delete_consumer_groups([empty])[empty].result() is None)
    test.await_value("the deleted group", {}, lambda: lags(empty))


def create_topic(test):
    test.cluster.create(test.name, len(ENDS))
    test.fill(test.name)


def burrow(test):
    def partitions(group):
        is_listed = group in http("/v3/kafka/duolog/consumer").json()["consumers"]
        return http(f"/v3/kafka/duolog/consumer/{group}").json()["topics"].get(test.name, []) if is_listed else []

    def check_members():
        test.await_value("the owners", {("/127.0.0.1", "rdkafka")},
                         lambda: {(partition["owner"], partition["client_id"]) for partition in partitions("burrow-classic")})

    create_topic(test)
    client = {"class-name": "kafka", "servers": test.duolog.bootstrap.split(",")}
    config = {"cluster": {"duolog": client | {"offset-refresh": 1}}, "consumer": {"duolog": client | {"cluster": "duolog"}},
              "httpserver": {"default": {"address": f"127.0.0.1:{PORT}"}}}
    (test.directory / "burrow.json").write_text(json.dumps(config))
    test.start("monitor", os.environ["BURROW"], "--config-dir", test.directory)
    # Burrow drops the commits of a topic whose end offsets it lacks.
    test.await_value("the end offsets", ENDS, lambda: http(f"/v3/kafka/duolog/topic/{test.name}").json()["offsets"])
    follow(test, lambda group: {index: partition["current-lag"] for index, partition in enumerate(partitions(group))}, check_members)


def start_kminion(test, minion):
    config = {"kafka": {"brokers": test.duolog.bootstrap.split(",")}, "minion": minion, "exporter": {"host": "127.0.0.1", "port": PORT}}
    (file := test.directory / "kminion.yaml").write_text(json.dumps(config))
    return test.start("monitor", "env", f"CONFIG_FILEPATH={file}", os.environ["KMINION"])


def metric(series):
    """Returns the values of KMinion's series, by the number that the expression captures."""
    return {int(label): float(value) for label, value in re.findall(rf"kminion_{series} (.*)", http("/metrics", accept="text/plain").text)}


def kminion(mode, test):
    create_topic(test)
    start_kminion(test, {"consumerGroups": {"scrapeMode": mode}})
    follow(test, lambda group: metric(rf'kafka_consumer_group_topic_partition_lag{{group_id="{group}",partition_id="(\d+)",.*}}'))


def kminion_probe(test):
    """The end-to-end probe reaches every partition, also after it restarts with its topic in place."""
    def probed():
        return sorted(index for index, count in metric(r'end_to_end_messages_received_total{partition_id="(\d+)"}').items() if count)

    for start in ("first", "second"):
        monitor = start_kminion(test, {"endToEnd": {"enabled": True, "topicManagement": {"replicationFactor": 3}}})
        test.await_value(f"the probes of the {start} start", [0, 1, 2], probed)
        monitor.kill()


def formatters(test):
    def start(formatter):
        package = "org.apache.kafka.tools.consumer"
        return test.start(formatter, *install.peer(KAFKA_SH, "tool"), f"{package}.ConsoleConsumer", "--bootstrap-server", test.duolog.bootstrap,
                          "--topic", "__consumer_offsets", "--from-beginning", "--formatter", f"{package}.{formatter}")

    def records(process, group):
        """Returns keys and values. A formatter prints JSON objects without a separator."""
        texts = re.findall(r'\{"key":.*?"value":(?:null\}|.*?\}\}\})', (process.directory / "out").read_text())
        pairs = ((record["key"]["data"], (record["value"] or {}).get("data")) for record in map(json.loads, texts))
        return [(key, value) for key, value in pairs if key["group"] == group]

    def lags(group):
        last = {key["partition"]: value for key, value in records(offsets, group)}
        return {index: ENDS[index] - value["offset"] for index, value in last.items() if value}

    def members():
        return [(member["clientHost"], member["rebalanceTimeout"])
                for _, value in records(groups, f"{test.name}-classic")[-1:] for member in value["members"]]

    create_topic(test)
    offsets, groups = start("OffsetsMessageFormatter"), start("GroupMetadataMessageFormatter")
    follow(test, lags, lambda: test.await_value("the members", [("/127.0.0.1", 3_600_000)], members))

"""Kafka Connect in distributed mode copies a file to a topic, and the topic to another file.

The worker is killed once its offsets and config topics are compacted. Its successor has only these topics to resume from.
"""
import json
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from application import EAGER_COMPACTION, expect
from harness.brokers import CONNECT, address
from harness.kafka_client import REQUEST_LIMIT_S

TOPIC = "connect-lines"
STORES = {"config": "connect-configs", "offset": "connect-offsets", "status": "connect-status"}


def worker_properties(bootstrap):
    properties = {
        "bootstrap.servers": bootstrap,
        "group.id": "connect-workers",
        "listeners": f"http://{address(CONNECT)}",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "plugin.discovery": "service_load",
        "offset.flush.interval.ms": 1000,
        # Without it, a retry after a node kill duplicates lines.
        "producer.enable.idempotence": "true",
        # The successor waits this long for the killed worker.
        "consumer.session.timeout.ms": 10_000,
        "scheduled.rebalance.max.delay.ms": 0,
    }
    for store, topic in STORES.items():
        settings = {"topic": topic, "replication.factor": -1} | EAGER_COMPACTION
        properties |= {f"{store}.storage.{name}": value for name, value in settings.items()}
    return properties


def run(test):
    cluster, source_file, sink_file, lines = test.cluster, test.directory / "source.txt", test.directory / "sink.txt", []
    source = {"connector.class": "FileStreamSource", "file": str(source_file), "topic": TOPIC}
    sink = {"connector.class": "FileStreamSink", "file": str(sink_file), "topics": TOPIC}

    def rest(method, path, body=None):
        request = Request(f"http://{address(CONNECT)}/connectors{path}", body and json.dumps(body).encode(),
                          {"Content-Type": "application/json"}, method=method)
        with build_opener(ProxyHandler({})).open(request, timeout=REQUEST_LIMIT_S) as response:
            return json.loads(response.read() or "null")

    def configure(name, config):
        test.wait_until(f"the config of the connector {name}", lambda: rest("PUT", f"/{name}/config", config))

    def is_deleted(name):
        try:
            rest("DELETE", f"/{name}")
        except HTTPError as error:
            return error.code == 404

    def append(count=20):
        new = [f"line-{len(lines) + index}" for index in range(count)]
        with source_file.open("a") as file:
            file.write("".join(f"{line}\n" for line in new))
        lines.extend(new)

    def has_gaps(topic):
        """Neither topic has transaction markers, so only compaction makes a gap."""
        records = cluster.read(topic)
        ends = {record.partition(): record.offset() + 1 for record in records}
        return len(records) < sum(ends.values())

    def is_source_committed():
        return [entry["offset"]["position"] for entry in rest("GET", "/source/offsets")["offsets"]] == [source_file.stat().st_size]

    def await_copy(first_line):
        """A sink may repeat lines after a node kill, but none from before its committed offset."""
        test.wait_until(f"{len(lines)} copied lines", lambda: set(lines[first_line:]) <= set(sink_file.read_text().split()))
        expect("the lines in the sink's file", lines[first_line:], list(dict.fromkeys(sink_file.read_text().split())))
        records = test.wait_until("the records of the topic", lambda: cluster.read(TOPIC))
        expect("the lines in the topic", lines, [record.value().decode() for record in records])
        test.wait_until("the source's last offset", is_source_committed)
        test.wait_until("the sink's last offset", lambda: cluster.committed("connect-sink", TOPIC) == [len(lines)])

    def start_worker():
        return test.start_application("org.apache.kafka.connect.cli.ConnectDistributed", worker_properties(cluster.bootstrap))

    cluster.create(TOPIC, 1)
    append(1000)
    worker = start_worker()
    configure("deleted", sink | {"file": "/dev/null"})
    configure("source", source | {"batch.size": "100"})
    configure("sink", sink)
    test.wait_until("the deletion of a connector", lambda: is_deleted("deleted"))
    test.wait_until("the compaction of the offsets", lambda: has_gaps(STORES["offset"]), meanwhile=append)
    await_copy(0)
    # On Kafka, this write also rolls the active segment of the config topic.
    configure("source", source | {"batch.size": "200"})
    test.wait_until("the compaction of the configs", lambda: has_gaps(STORES["config"]))

    worker.kill()
    copied = len(lines)
    sink_file.unlink()
    append(1000)
    start_worker()
    await_copy(copied)
    expect("the connectors", ["sink", "source"], sorted(test.wait_until("the list of connectors", lambda: rest("GET", ""))))
    expect("the source's batch.size", "200", test.wait_until("the source's config", lambda: rest("GET", "/source/config"))["batch.size"])

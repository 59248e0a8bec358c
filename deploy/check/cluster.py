"""Runs the documented procedures of a deployment on its cluster, while librdkafka produces from outside."""

import itertools
import json
import logging
import shutil
import signal
import socket
import ssl
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from sandbox import in_background, ip
from tools import attempt, expect, failure, run, succeeded, wait_while

TOPIC = "orders"
BROKER_GROUPS = 4
PARTITIONS = 6


class Cluster:
    def __init__(self, deployment):
        self.deployment, self.engine = deployment, deployment.engine
        self.nodes, self.ids = {}, [0, 1, 2]
        self.acknowledged = set()
        self.logger = logging.Logger("librdkafka")
        self.logger.addHandler(logging.FileHandler(deployment.directory / "client.log"))

    def client(self, **more):
        return {
            "bootstrap.servers": ",".join(f"{host}:{port}" for host, port in self.deployment.addresses("kafka")),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.deployment.ca),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin",
            "sasl.password": self.deployment.password,
            "reconnect.backoff.max.ms": 500,
            "logger": self.logger,
        } | {name.replace("_", "."): value for name, value in more.items()}

    def start(self, ordinal):
        self.nodes[ordinal] = self.engine.start(self.deployment.spec(ordinal))
        return self.nodes[ordinal]

    def stop(self, ordinal):
        node = self.nodes.pop(ordinal)
        code = self.engine.remove(node)
        expect(code == 0 and "stopped cleanly" in node.log.read_text(), f"no clean stop (exit code {code}): {node.log}")

    def administer(self, *arguments):
        return succeeded(self.deployment.administer(self.nodes[1], *arguments))

    def await_node(self, node, problem):
        def described():
            has_exited, text = node.process.poll() is not None, problem()
            expect(not (has_exited and text), f"{node.log.name}: the node exited: {node.log.read_text()[-1000:]}")
            return text and f"{node.log.name}: {text}"

        wait_while(described)

    def await_log(self, node, text):
        self.await_node(node, lambda: text not in node.log.read_text() and f"no line has {text!r}")

    def await_health(self):
        for node in self.nodes.values():
            self.await_node(node, lambda: self.deployment.unready(node))
        wait_while(lambda: failure(self.deployment.administer(self.nodes[1], "cluster", "health")))
        expected = dict(zip(self.ids, self.deployment.addresses("kafka")))

        def difference():
            admin = AdminClient(self.client())
            found = {broker.id: (broker.host, broker.port) for broker in admin.list_topics(timeout=60).brokers.values()}
            return found != expected and f"the advertised brokers are {found}, not {expected}"

        wait_while(difference)

    def deploy(self):
        for ordinal in [0, 1]:
            self.await_log(self.start(ordinal), "waiting to form or join a cluster")
        expect(self.deployment.unready(self.nodes[0]), "a node without a cluster is ready")
        self.start(2)
        self.await_health()
        for node in self.nodes.values():
            expect("did you mean" not in (log := node.log.read_text()) and "has mode" not in log, f"warning in {node.log}")
        admin = AdminClient(self.client())
        admin.create_topics([NewTopic(TOPIC, PARTITIONS)])[TOPIC].result(60)

    def connect(self):
        context = ssl.create_default_context(cafile=self.deployment.ca)
        distances = [distance for group in range(BROKER_GROUPS) for distance in (3 * group, 3 * group + 2)]
        remoting = [(host, port + distance) for host, port in self.deployment.addresses("remoting") for distance in distances]
        for host, port in self.deployment.addresses("rocketmq") + remoting:
            context.wrap_socket(socket.create_connection((host, port), 10), server_hostname=host).close()
        host, port = self.deployment.addresses("kafka")[0]
        kafka = f"{host}:{port}"
        commands = [(["consume", TOPIC, "--until-end", "-b", kafka], "")]
        for host, port in self.deployment.addresses("http")[:1]:
            commands += [(["topic", "list", "-b", kafka], TOPIC), (["durability", "-b", f"{host}:{port}"], TOPIC)]
        for command, expected in commands:
            command = [self.engine.image.binary, *command, "--profile", "none", "--timeout", "10", "--tls-ca", self.deployment.ca]
            expect(attempt(*command).returncode != 0, f"{command} needs no credentials")
            output = run(*command, "--username", "admin", "--password", self.deployment.password)
            expect(expected in output and "unreachable" not in output, f"{command}: {output}")
        if "DUOLOG_CLIENT_USERNAME" in self.nodes[0].spec.environment:
            expect(TOPIC in self.nodes[0].run("duolog", "topic", "list"), "the command line in a container fails")

    def under_load(self, procedure):
        """Every record must be acknowledged, and records must flow before and after the procedure."""
        producer, errors, stopped = Producer(self.client(enable_idempotence=True)), [], threading.Event()

        def delivered(error, message):
            errors.append(error) if error else self.acknowledged.add(message.value())

        def produce():
            for number in itertools.count(len(self.acknowledged)):
                producer.produce(TOPIC, b"%d" % number, partition=number % PARTITIONS, on_delivery=delivered)
                producer.poll(0)
                if stopped.wait(0.02):
                    return

        def await_records():
            goal = len(self.acknowledged) + 5 * PARTITIONS
            wait_while(lambda: not errors and len(self.acknowledged) < goal and "no records are acknowledged")

        thread = in_background(produce)
        try:
            await_records()
            procedure()
            await_records()
        finally:
            stopped.set()
            thread.join()
        expect(producer.flush(120) == 0 and not errors, f"the producer failed: {errors[:3]}")

    def check_records(self):
        consumer = Consumer(self.client(group_id="check", enable_auto_commit=False, enable_partition_eof=True))
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        values, finished, deadline = [], set(), time.monotonic() + 120
        while len(finished) < PARTITIONS:
            expect(time.monotonic() < deadline, f"the consumer finished only the partitions {finished}")
            for message in consumer.consume(1000, 0.2):
                if not message.error():
                    values.append(message.value())
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    finished.add(message.partition())
                else:
                    raise KafkaException(message.error())
        consumer.close()
        expect(sorted(values) == sorted(self.acknowledged), f"read {len(values)} of {len(self.acknowledged)} records")

    def restart(self):
        """The restarted node is needed for a quorum when the next node stops."""
        for ordinal in [2, 1, 0]:
            self.stop(ordinal)
            self.start(ordinal)
            self.await_health()

    def crash(self):
        """The machine vanishes, so the other nodes' connections to the old address get no reset."""
        node = self.nodes.pop(2)
        ip(f"link set {node.namespace} down")
        node.signal(signal.SIGKILL)
        node.process.wait(60)
        self.engine.remove(node)
        self.start(2)
        self.await_health()

    def replace(self):
        """Node 0 is the one that could start a second cluster on an empty volume."""
        self.stop(0)
        shutil.rmtree(self.deployment.data(0))
        self.start(0)
        self.await_health()

    def scale(self):
        self.deployment.set_replicas(4)
        self.start(3)
        self.ids.append(3)
        self.await_health()
        self.administer("cluster", "balancer", "wait")
        nodes = json.loads(self.administer("cluster", "balancer", "status", "--output", "json"))["nodes"]
        expect(nodes[3]["rack"] == "zone-0" and nodes[3]["broker_groups"], f"node 3 lacks its rack or replicas: {nodes}")
        self.administer("cluster", "remove-node", "--id", "3", "--yes")
        self.ids.pop()
        self.deployment.set_replicas(3)
        self.engine.remove(self.nodes.pop(3))
        self.await_health()

    def restore(self):
        """Only the bucket survives."""
        backup = json.loads(self.administer("backup", "create", "--output", "json"))["id"]
        for ordinal in self.ids:
            self.stop(ordinal)
            shutil.rmtree(self.deployment.data(ordinal))
        spec = self.deployment.spec(0)
        listing = self.engine.run_once(spec, "duolog", "backup", "list", *spec.command[2:] or ["--config", "/dev/null"])
        expect(backup in listing, f"backup {backup} is not listed: {listing}")
        plan = self.engine.run_once(spec, "duolog", "backup", "restore", backup, "--output", "json", *spec.command[2:])
        self.deployment.set_restore(json.loads(plan)["cluster_id"])
        # Each spec of Compose renews the certificate, which a starting node must not read half written.
        specs = {ordinal: self.deployment.spec(ordinal) for ordinal in self.ids}
        self.nodes = {ordinal: self.engine.start(spec) for ordinal, spec in specs.items()}
        self.await_health()


def check(deployment, procedures):
    """Deploys the cluster, and runs the named methods of `Cluster`."""
    cluster = Cluster(deployment)
    cluster.deploy()
    for name in ["connect", *procedures]:
        procedure = getattr(cluster, name)
        # A restore stops the cluster.
        procedure() if name == "restore" else cluster.under_load(procedure)
        cluster.check_records()
        print(f"  {name}: read all {len(cluster.acknowledged)} acknowledged records")

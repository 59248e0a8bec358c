"""Runs the documented procedures of a deployment on its cluster, while librdkafka produces from outside."""

import itertools
import json
import logging
import secrets
import socket
import ssl
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import classic
from guest import WAIT_SECONDS_MAX
from tools import Hosts, attempt, expect, failure, in_background, run, succeeded, wait_while

TOPIC = "orders"
BROKER_GROUPS = 4
PARTITIONS = 6
# The nodes share one machine with the orchestrator. With the defaults, its load would cause elections.
RAFT_TIMEOUTS = {
    "DUOLOG_RAFT_HEARTBEAT_INTERVAL_MS": "400",
    "DUOLOG_RAFT_ELECTION_TIMEOUT_MIN_MS": "2000",
    "DUOLOG_RAFT_ELECTION_TIMEOUT_MAX_MS": "3000",
}


class Cluster:
    """A subclass has `deploy()`, `addresses(protocol)` by node id, and `duolog(*arguments)`, which attempts a command.

    Its `procedures` name the methods to run. `replace` empties node 0, which could start a second cluster.
    `balance` needs the first addresses of the `balancers`, the `client_host` that they see, and the context manager `dead_node()`.
    """

    # None means that the cluster has neither TLS nor authentication.
    ca = None
    # The limit of each wait.
    seconds = 120
    record_interval_seconds = 0.1
    chaos_load = ["--load=light"]

    def __init__(self, stack, directory, engine, binary, runner):
        self.stack, self.directory, self.engine, self.binary, self.runner = stack, directory, engine, binary, runner
        self.hosts, self.password, self.signing_secret = Hosts(stack, directory), secrets.token_hex(24), secrets.token_hex(24)
        self.acknowledged, self.errors = set(), []
        self.logger = logging.Logger("librdkafka")
        self.logger.addHandler(logging.FileHandler(directory / "client.log"))

    def check(self):
        self.deploy()
        self.await_health()
        admin = AdminClient(self.client())
        admin.create_topics([NewTopic(TOPIC, PARTITIONS)])[TOPIC].result(self.seconds)
        for name in self.procedures:
            started = time.monotonic()
            # A restore stops the cluster.
            self.restore() if name == "restore" else self.under_load(getattr(self, name))
            self.check_records()
            print(f"  {name}: read all {len(self.acknowledged)} acknowledged records ({time.monotonic() - started:.0f} s)")

    def issue(self, hosts):
        """Creates a CA and a node certificate on the operator's machine, and returns their directory."""
        directory = self.directory / "certificates"
        directory.mkdir()
        run(self.binary, "cert", "ca", "--dir", directory)
        run(self.binary, "cert", "node", "node", "--dir", directory, *(f"--host={host}" for host in hosts))
        self.ca = directory / "ca.crt"
        return directory

    def client(self, **more):
        security = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.ca),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin",
            "sasl.password": self.password,
        }
        return {
            "bootstrap.servers": ",".join(f"{host}:{port}" for host, port in self.addresses("kafka")),
            "reconnect.backoff.max.ms": 500,
            "logger": self.logger,
            **(security if self.ca else {}),
        } | {name.replace("_", "."): value for name, value in more.items()}

    def administer(self, *arguments):
        return succeeded(self.duolog(*arguments))

    def await_health(self):
        wait_while(lambda: failure(self.duolog("cluster", "health")), self.seconds)
        expected = dict(enumerate(self.addresses("kafka")))

        def difference():
            admin = AdminClient(self.client())
            found = {broker.id: (broker.host, broker.port) for broker in admin.list_topics(timeout=60).brokers.values()}
            return found != expected and f"the advertised brokers are {found}, not {expected}"

        wait_while(difference, self.seconds)

    def connect(self):
        context = ssl.create_default_context(cafile=self.ca)
        distances = [distance for group in range(BROKER_GROUPS) for distance in (3 * group, 3 * group + 2)]
        remoting = [(host, port + distance) for host, port in self.addresses("remoting") for distance in distances]
        for host, port in self.addresses("rocketmq") + remoting:
            context.wrap_socket(socket.create_connection((host, port), 10), server_hostname=host).close()
        host, port = self.addresses("kafka")[0]
        kafka = f"{host}:{port}"
        commands = [(["consume", TOPIC, "--until-end", "-b", kafka], "")]
        for host, port in self.addresses("http")[:1]:
            commands += [(["topic", "list", "-b", kafka], TOPIC), (["durability", "-b", f"{host}:{port}"], TOPIC)]
        for command, expected in commands:
            command = [self.binary, *command, "--profile", "none", "--timeout", "10", "--tls-ca", self.ca]
            expect(attempt(*command).returncode != 0, f"{command} needs no credentials")
            output = run(*command, "--username", "admin", "--password", self.password)
            expect(expected in output and "unreachable" not in output, f"{command}: {output}")
        expect(TOPIC in self.administer("topic", "list"), "the command line does not list the topic")

    def balance(self):
        """Routes name only the load balancer, so they stay valid while a node is dead."""
        self.administer("topic", "create", classic.TOPIC, "--partitions", BROKER_GROUPS - 1)
        brokers = []
        for host, port in self.balancers:
            expected = [(host, port + 3 * group + 2) for group in range(1, BROKER_GROUPS)]
            classic.await_sends(self, expected)
            with classic.Connection(self, host, port) as connection:
                expect((route := connection.route()) == expected, f"the route is {route}, not {expected}")
            with classic.Connection(self, *route[0]) as connection:
                expect((seen := connection.host_at_broker()) == self.client_host, f"the node sees {seen}, not {self.client_host}")
            brokers += route
        with self.dead_node():
            classic.await_sends(self, brokers)

    def run_chaos(self, preset, *options, **variables):
        """Runs `duolog chaos --target` with a saved profile. It must inject every fault, pass, and remove its topics."""
        environment = self.engine.environment | variables | {"XDG_CONFIG_HOME": str(self.directory / "config")}
        host, port = self.addresses("http")[0]
        login = [f"--tls-ca={self.ca}", "--username=admin", f"--password={self.password}"]
        run(self.binary, "profile", "create", "check", "-b", f"{host}:{port}", *login, env=environment)
        environment["DUOLOG_CLIENT_SIGNING_SECRET"] = self.signing_secret
        command = [self.runner, "--target", "--profile=check", f"--commands={preset}", *options, f"--binary={self.binary}"]
        result = attempt(*command, "--duration=20s", *self.chaos_load, "--yes", "--json", env=environment, cwd=self.directory, timeout=1200)
        (self.directory / "chaos.log").write_text(result.stdout + result.stderr)
        summary = json.loads(succeeded(result).splitlines()[-1])
        faults = {name for name, count in summary["faults"].items() if count}
        expect(summary["verdict"] == "passed" and faults == {"kill", "pause", "stop"}, f"chaos reports {summary}")
        messages = [topic["acked"] for topic in summary["messages"].values()]
        expect("--no-messages" in self.chaos_load or (messages and all(messages)), f"a RocketMQ workload sent nothing: {summary}")
        expect("duolog-chaos" not in (topics := self.administer("topic", "list")), f"chaos left topics behind: {topics}")
        print(f"  chaos passed with {summary['acked']} Kafka records and {sum(messages)} RocketMQ messages")

    def under_load(self, procedure):
        """Every record must be acknowledged, and records must flow before and after the procedure."""
        producer, errors, stopped = Producer(self.client(enable_idempotence=True)), self.errors, threading.Event()

        def delivered(error, message):
            errors.append(error) if error else self.acknowledged.add(message.value())

        def produce():
            for number in itertools.count(len(self.acknowledged)):
                producer.produce(TOPIC, b"%d" % number, partition=number % PARTITIONS, on_delivery=delivered)
                producer.poll(0)
                if stopped.wait(self.record_interval_seconds):
                    return

        thread = in_background(produce)
        try:
            self.await_records()
            procedure()
            self.await_health()
            self.await_records()
        finally:
            stopped.set()
            thread.join()
        expect(producer.flush(self.seconds) == 0 and not errors, f"the producer failed: {errors[:3]}")

    def await_records(self):
        goal = len(self.acknowledged) + 5 * PARTITIONS
        wait_while(lambda: not self.errors and len(self.acknowledged) < goal and "no records are acknowledged", self.seconds)

    def check_records(self):
        consumer = Consumer(self.client(group_id="check", enable_auto_commit=False, enable_partition_eof=True))
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        values, finished, deadline = [], set(), time.monotonic() + self.seconds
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

    def restore(self):
        """Only the bucket survives."""
        self.restore_from(json.loads(self.administer("backup", "create", "--output=json"))["id"])
        self.await_health()


class GuestCluster(Cluster):
    """Its nodes share an emulated CPU."""

    seconds = WAIT_SECONDS_MAX
    record_interval_seconds = 0.5
    chaos_load = "--load=emulated --rate=10 --mode=sync-sync --no-messages --no-transactions --no-share-group --no-check-back".split()

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.engine.guest.set_clock()
        self.stack.callback(self.engine.guest.save_logs, self.directory)


def expect_clean_stop(engine, container):
    code, result = engine.run("inspect", "--format={{.State.ExitCode}}", container).strip(), engine.attempt("logs", container)
    expect_clean_log(container, code, result.stdout + result.stderr)


def expect_clean_log(node, exit_code, log):
    """The node must have stopped cleanly, and not have warned about a variable, a file's mode or its certificate."""
    expect(exit_code == "0" and "stopped cleanly" in log, f"{node} did not stop cleanly (exit code {exit_code}): {log[-2000:]}")
    expect(not any(text in log for text in ["did you mean", "has mode", "not valid for"]), f"{node} warns: {log[:2000]}")

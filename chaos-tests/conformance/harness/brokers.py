"""The brokers of a part: `duolog dev`, Apache Kafka and Apache RocketMQ. They run until the part ends."""
import json
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from . import KAFKA_SH, ROCKETMQ_SH, ROOT, options
from .results import Failure, recording_failure
from .waits import wait_until

# Offsets from --port-base. Duolog's nodes have 0, 100 and 200.
NODE_DISTANCE, KAFKA, SOURCE_KAFKA, CONNECT, KAFKA_SASL, ROCKETMQ, POSTGRESQL = 100, 300, 350, 380, 390, 400, 490
PEER_SCRIPTS = {KAFKA: KAFKA_SH, SOURCE_KAFKA: KAFKA_SH, ROCKETMQ: ROCKETMQ_SH}
READY_LIMIT_S = 60
# Closing it stops all brokers.
running = ExitStack()


def address(offset, node=0):
    return f"127.0.0.1:{options.port_base + NODE_DISTANCE * node + offset}"


def listener(name, protocol, address, **settings):
    """Returns a table of node.toml."""
    keys = {"name": name, "protocol": protocol, "address": address} | settings
    return "[[listeners]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())


class Duolog:
    """A new cluster. `tables` returns further TOML for a node id. A setting `a_b` is the variable DUOLOG_A_B; None keeps its default."""

    def __init__(self, node_count=None, tables=lambda node: "", directory=Path(), flags=(), **settings):
        self.directory, node_count = directory, node_count or options.nodes
        self.killed = set()
        for node in range(node_count):
            (directory / f"extra-{node}.toml").write_text(tables(node))
        settings = {"log_segment_size_bytes": 64 << 20} | settings
        variables = {f"DUOLOG_{name.upper()}": str(value) for name, value in settings.items() if value is not None}
        command = self.dev("--nodes", node_count, "--base-port", options.port_base, "--config", directory / "extra-{node}.toml", *flags)
        self.supervisor = running.enter_context(subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE))
        running.callback(self.supervisor.terminate)
        # Its first output follows the start of all nodes.
        if not self.supervisor.stdout.readline():
            raise Failure("`duolog dev` did not start; see the log")
        running.callback(self.check_nodes)
        status = self.status()
        self.nodes, self.bootstrap, self.name_servers = status["nodes"], status["bootstrap_servers"], status["name_servers"]
        # Leadership transfers follow the start, and some tests expect fixed leaders. The metrics of a secured node need a login.
        if not self.nodes[0]["url"].startswith("https"):
            wait_until("a leader on every node", lambda: all(map(is_leader, self.nodes)), READY_LIMIT_S, retried=OSError)

    def dev(self, *arguments):
        return [options.binary, "dev", *map(str, arguments), "--data-dir", self.directory, "--output", "json"]

    def status(self):
        if self.supervisor.poll() is not None:
            raise Failure("`duolog dev` exited unexpectedly; see the log")
        return json.loads(subprocess.run(self.dev("status"), capture_output=True).stdout)

    def is_ready(self):
        return all(node["state"] == "ready" for node in self.status()["nodes"])

    def run(self, *arguments):
        subprocess.run([options.binary, *arguments, "--bootstrap", self.bootstrap], stdout=sys.stderr, check=True)

    def kill(self, node):
        """The node stays down until the part ends."""
        subprocess.check_output(self.dev("kill", node))
        self.killed.add(node)

    @contextmanager
    def without_node(self, node):
        """Kills the node before the block. All nodes are ready after it."""
        subprocess.check_output(self.dev("kill", node))
        try:
            yield
        finally:
            subprocess.check_output(self.dev("restart", node, "--no-wait"))
            wait_until(f"ready nodes after the restart of node {node}", self.is_ready, READY_LIMIT_S)

    def check_nodes(self):
        with recording_failure("(nodes)"):
            for node in self.status()["nodes"]:
                assert b"panicked at" not in Path(node["log"]).read_bytes(), f"node {node['id']} panicked; see {node['log']}"
                assert node["pid"] or node["id"] in self.killed, f"node {node['id']} exited unexpectedly; see {node['log']}"

    @contextmanager
    def killing_nodes(self, up_s=5, down_s=2, ready_limit_s=READY_LIMIT_S):
        """Kills and restarts the nodes in turn during the block. All nodes are ready for `up_s` before each kill, and after the block."""
        is_over = threading.Event()

        def kill_in_turn():
            kills = 0
            while not is_over.wait(up_s):
                node, kills = kills % len(self.nodes), kills + 1
                subprocess.check_output(self.dev("kill", node))
                time.sleep(down_s)
                subprocess.check_output(self.dev("restart", node, "--no-wait"))
                wait_until(f"ready nodes after the restart of node {node}", self.is_ready, ready_limit_s)
            assert kills > 0, "no node was killed"
            print(f"{kills} nodes were killed")

        killer = threading.Thread(target=recording_failure("(nodes)")(kill_in_turn))
        killer.start()
        try:
            yield
        finally:
            is_over.set()
            killer.join()


def is_leader(node):
    with build_opener(ProxyHandler({})).open(node["url"] + "/metrics", timeout=10) as metrics:
        return re.search(rb"^duolog_broker_group_leader\{.*\} 1", metrics.read(), re.M)


class Peer:
    """A real broker with one node. It has the attributes of `Duolog` that its protocol needs."""

    def __init__(self, bootstrap="", endpoint=None, name_servers=None):
        self.bootstrap, self.nodes, self.name_servers = bootstrap, [{"kafka": bootstrap, "rocketmq": endpoint}], name_servers

    @contextmanager
    def killing_nodes(self, **_):
        """A single node runs undisturbed."""
        yield


def run_peer_script(offset, *arguments, **variables):
    script = PEER_SCRIPTS[offset]
    cluster = {"CLUSTER": f"{options.directory.name}-{offset}", "BASE_PORT": str(options.port_base + offset)}
    variables |= {f"{script.stem.upper()}_{name}": value for name, value in cluster.items()}
    subprocess.run([script, *arguments], env=os.environ | variables, stdout=sys.stderr, check=True)


def start_peer(offset, node_count=1, **variables):
    running.callback(run_peer_script, offset, "stop")
    run_peer_script(offset, "start", str(node_count), **variables)


def stop_peers():
    """The peers have sessions of their own, so they survive a killed part."""
    for offset in PEER_SCRIPTS:
        run_peer_script(offset, "stop")


def kafka(*properties):
    if not options.kafka:
        start_peer(KAFKA, KAFKA_EXTRA="\n".join(["num.partitions=4", *properties]))
    return Peer(options.kafka or address(KAFKA))


def rocketmq(*properties, proxy="local", masters=1):
    if not options.rocketmq:
        start_peer(ROCKETMQ, masters, ROCKETMQ_EXTRA="\n".join(properties), ROCKETMQ_PROXY=proxy, ROCKETMQ_HEAP="512m")
    name_server = os.environ["ROCKETMQ_NAME_SERVER"] = options.name_server or address(ROCKETMQ + 1)
    return Peer(endpoint=options.rocketmq or address(ROCKETMQ), name_servers=name_server)


def for_rocketmq_clients(node_count=None, **settings):
    """Starts the broker under test, and sets the variables that provision.py and the test programs read. `settings` are those of `Duolog`."""
    os.environ["PROVISION"] = str(ROOT / "harness/provision.py")
    if options.peer:
        # They hold users and ACLs, which are not enforced.
        stores = (f"{part}MetadataProvider=org.apache.rocketmq.auth.{part}.provider.Local{part.title()}MetadataProvider"
                  for part in ("authentication", "authorization"))
        # Only a separate proxy puts the address that the client used into routes. Fast failure would reject sends on a busy machine.
        return rocketmq("enablePropertyFilter=true", "autoCreateTopicEnable=true", "brokerFastFailureEnable=false",
                        "enableLmq=true", "enableMultiDispatch=true", *stores, proxy="cluster")

    def relay_listeners(node):
        return (listener("relay", "rocketmq", address(20, node), advertise_client_address=True)
                + listener("proxy", "rocketmq", address(21, node), advertise_client_address=True, proxy_protocol=True))

    duolog = Duolog(node_count, relay_listeners, auth_secrets_key="0123456789abcdef" * 2, **settings)
    os.environ.update(PROVISION_BINARY=options.binary, PROVISION_BOOTSTRAP=duolog.bootstrap, HTTP_API=duolog.nodes[0]["url"] + "/api/v1",
                      RELAY_ENDPOINT=address(20), PROXY_PROTOCOL_ENDPOINT=address(21))
    return duolog

"""The part rocketmq-restart: a rolling restart of three nodes must fail no send of Senders.java."""
import os
import signal
import subprocess

from harness import brokers, install
from harness.results import run_tests
from harness.scenario import Scenario
from senders import LONG_LEASE, Senders


def run(name):
    """`drain` stops each node without a wait of its own, as `duolog dev` does. `sigterm` relies on the wait of a production node."""
    java = install.java("clients,classic", "restart/Senders.java")
    with brokers.running, Scenario(name, interval_s=1) as scenario:
        duolog = brokers.Duolog(3, directory=scenario.directory, broker_shutdown_wait_max_ms=60_000 if name == "sigterm" else None, **LONG_LEASE)
        duolog.run("topic", "create", "normal", "--partitions", "6")
        # The route of a topic with one leader also names a follower.
        duolog.run("topic", "create", "fifo", "--partitions", "1", "--config", "message.type=FIFO")
        senders = Senders(scenario, java, duolog)
        for id, node in enumerate(duolog.nodes):
            duolog.run("cluster", "can-stop", "--id", str(id), "--wait", "60")
            if name == "drain":
                duolog.run("cluster", "drain", "--id", str(id))
            os.kill(node["pid"], signal.SIGTERM)
            scenario.wait_until(f"the exit of node {id}", lambda: not duolog.status()["nodes"][id]["pid"])
            try:
                senders.await_sends(f"without node {id}")
            finally:
                subprocess.check_output(duolog.dev("restart", id))
            if name == "drain":
                duolog.run("cluster", "drain", "--id", str(id), "--undo")
        senders.await_sends("after the restarts")
        print(f"{name}: {senders.sent().total()} sends, and none failed")


run_tests(("drain", "sigterm"), run)

"""The part rocketmq-restart: a rolling restart of three nodes must fail no send of Senders.java."""
import os
import signal
import subprocess
from collections import Counter

from harness import brokers, install
from harness.results import run_tests
from harness.scenario import Scenario

KINDS = ("keyed", "asynchronous", "fifo")
# Enough to use every queue several times.
SENDS_PER_STEP = 30
# On a busy machine the default lease expires, which fails sends even without a restart.
LONG_LEASE = {"raft_election_timeout_min_ms": 2000, "raft_election_timeout_max_ms": 3000}


def run(name):
    """`drain` stops each node without a wait of its own, as `duolog dev` does. `sigterm` relies on the wait of a production node."""
    java = install.java("clients,classic", "restart/Senders.java")
    with brokers.running, Scenario(name, interval_s=1) as scenario:
        duolog = brokers.Duolog(3, directory=scenario.directory, broker_shutdown_wait_max_ms=60_000 if name == "sigterm" else None, **LONG_LEASE)
        duolog.run("topic", "create", "normal", "--partitions", "6")
        # The route of a topic with one leader also names a follower.
        duolog.run("topic", "create", "fifo", "--partitions", "1", "--config", "message.type=FIFO")
        senders = scenario.start("senders", *java, "Senders", duolog.name_servers, ";".join(node["rocketmq"] for node in duolog.nodes))
        # The first sends of a JVM can time out on a busy machine.
        scenario.wait_until("the first sends", lambda: all(senders.events("sent").count([kind]) >= SENDS_PER_STEP for kind in KINDS))
        failures_at_start = len(senders.events("failed"))

        def sent():
            failed = senders.events("failed")[failures_at_start:]
            assert not failed, f"failed sends: {dict(Counter(kind for kind, *_ in failed))}; the first: {' '.join(failed[0])}"
            return Counter(kind for kind, in senders.events("sent"))

        def await_sends(when):
            expected = sent() + Counter(dict.fromkeys(KINDS, SENDS_PER_STEP))
            scenario.wait_until(f"sends {when}", lambda: sent() >= expected)

        for id, node in enumerate(duolog.nodes):
            duolog.run("cluster", "can-stop", "--id", str(id), "--wait", "60")
            if name == "drain":
                duolog.run("cluster", "drain", "--id", str(id))
            os.kill(node["pid"], signal.SIGTERM)
            scenario.wait_until(f"the exit of node {id}", lambda: not duolog.status()["nodes"][id]["pid"])
            try:
                await_sends(f"without node {id}")
            finally:
                subprocess.check_output(duolog.dev("restart", id))
            if name == "drain":
                duolog.run("cluster", "drain", "--id", str(id), "--undo")
        await_sends("after the restarts")
        print(f"{name}: {sent().total()} sends, and none failed")


run_tests(("drain", "sigterm"), run)

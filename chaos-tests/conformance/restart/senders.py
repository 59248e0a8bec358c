"""The load of the parts rocketmq-restart, rocketmq-split and ipv6."""
from collections import Counter

# Enough sends to use every key and every queue.
STEP = Counter(keyed=30, asynchronous=30, fifo=30)
# On a busy machine the default lease expires, which fails sends even without a restart.
LONG_LEASE = {"raft_election_timeout_min_ms": 2000, "raft_election_timeout_max_ms": 3000}


def addresses(duolog):
    return duolog.name_servers, ";".join(node["rocketmq"] for node in duolog.nodes)


class Senders:
    """Runs Senders.java. After the constructor has returned, no send may fail."""

    def __init__(self, scenario, java, duolog):
        self.scenario, self.process = scenario, scenario.start("senders", *java, "Senders", *addresses(duolog))
        # The first sends of a JVM can time out on a busy machine.
        scenario.wait_until("the first sends", lambda: kinds(self.process.events("sent")) >= STEP)
        self.failures_at_start = len(self.process.events("failed"))

    def sent(self):
        failed = self.process.events("failed")[self.failures_at_start:]
        assert not failed, f"failed sends: {dict(kinds(failed))}; the first: {' '.join(failed[0])}"
        return kinds(self.process.events("sent"))

    def await_sends(self, when):
        expected = self.sent() + STEP
        self.scenario.wait_until(f"sends {when}", lambda: self.sent() >= expected)


def kinds(events):
    return Counter(kind for kind, *_ in events)

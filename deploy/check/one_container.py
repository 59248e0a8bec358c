"""The commands of the README's "With only Docker", on Docker's engine in a guest."""

import json

from cluster import RAFT_TIMEOUTS, GuestCluster
from podman import IMAGE
from tools import expect, fetch, succeeded

KAFKA_PORTS, HTTP_PORT = [9092, 9192, 9292], 8090


class OneContainer(GuestCluster):
    procedures = ["alter", "chaos"]

    def deploy(self):
        options = [f"--publish=127.0.0.1:{port}:{port}" for port in [HTTP_PORT, *KAFKA_PORTS]]
        options += [f"--env={name}={value}" for name, value in RAFT_TIMEOUTS.items()]
        # The health checks would take most of the emulated CPU.
        self.engine.run("run", "--detach", "--name=duolog", "--no-healthcheck", *options, IMAGE, "dev")
        self.stack.callback(self.engine.attempt, "cp", "duolog:/var/lib/duolog/.local/share/duolog/dev", self.directory)

    def addresses(self, _protocol):
        return [("127.0.0.1", port) for port in KAFKA_PORTS]

    def duolog(self, *arguments, **options):
        return self.engine.attempt("exec", "duolog", "duolog", *arguments, **options)

    def alter(self):
        self.administer("topic", "create", "changed", "--durability", "sync/async")
        self.administer("topic", "alter", "changed", "--durability", "async/async", "--yes")
        status, page, _ = fetch("127.0.0.1", HTTP_PORT, None, "/api/v1/topics/changed")
        expect(status == 200 and "async/async" in page, f"the published API responded with {status}: {page}")

    def chaos(self):
        """The runner is in the container too, and needs no socket of Docker."""
        command = ["chaos", "--target", "--commands=dev", "--duration=20s", *self.chaos_load, "--yes", "--json"]
        summary = json.loads(succeeded(self.duolog(*command, timeout=3 * self.seconds)).splitlines()[-1])
        expect(summary["verdict"] == "passed" and summary["faults"]["kill"], f"chaos reports {summary}")
        print(f"  chaos passed with {summary['acked']} Kafka records")

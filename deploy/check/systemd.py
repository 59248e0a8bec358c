"""The procedures of systemd.md. systemd is not run: a container stands in for each machine, and runs the unit's command."""

import itertools
import json
import re
import secrets
import shlex
import shutil
import tomllib

from cluster import RAFT_TIMEOUTS, Cluster, expect_clean_stop
from podman import IMAGE
from tools import DEPLOY, attempt, expect, failure, install, run, wait_while

SUBNET = "198.18.0"
# The user `duolog` of the image.
USER = 10001


class Systemd(Cluster):
    procedures = ["connect", "restart", "crash", "replace", "restore"]

    def deploy(self):
        self.unit = dict(re.findall(r"^(\w+)=(.*)", (DEPLOY / "duolog.service").read_text(), re.MULTILINE))
        self.program, self.subcommand, *self.options = shlex.split(self.unit["ExecStart"])
        self.nodes = tomllib.loads((DEPLOY / "node.toml").read_text())["nodes"]
        issued = self.issue(node["host"] for node in self.nodes)
        files = {name: (issued / name).read_bytes() for name in ["ca.crt", "node.crt", "node.key"]}
        install(self.directory / "etc/tls", 0, USER, 0o750, files, 0o640)
        shutil.copyfile(DEPLOY / "node.toml", self.directory / "etc/node.toml")
        self.environment = RAFT_TIMEOUTS | {
            "DUOLOG_AUTH_INIT_USER": "admin",
            "DUOLOG_AUTH_INIT_USER_PASSWORD": self.password,
            "DUOLOG_AUTH_SECRETS_KEY": secrets.token_hex(24),
            "DUOLOG_BUCKET_URL": "file:///var/backups/duolog",
        }
        self.numbers, self.logs = itertools.count(2), {}
        self.engine.run("network", "create", "--disable-dns", f"--subnet={SUBNET}.0/24", "machines")
        for node in [0, 1]:
            self.start(node)
            wait_while(lambda: "waiting to form or join" not in self.logs[node].read_text() and f"node {node} does not wait")
        expect(self.unready(0), "a node without a cluster is ready")
        self.start(2)

    def machine(self, node):
        """The last arguments of `podman run` before those of the program."""
        state = install(self.directory / f"data-{node}", USER, USER, int(self.unit["StateDirectoryMode"], 8))
        bucket = install(self.directory / "bucket", USER, USER, 0o700)
        return [
            *["--read-only", "--cap-drop=all", "--no-hosts", "--unsetenv-all", f"--entrypoint={self.program}"],
            *(f"--env={name}={value}" for name, value in self.environment.items()),
            f"--hostname={self.nodes[node]['host'].split('.')[0]}",
            f"--volume={self.hosts.file}:/etc/hosts:ro",
            f"--volume={self.directory}/etc:/etc/duolog:ro",
            f"--volume={state}:/var/lib/{self.unit['StateDirectory']}",
            f"--volume={bucket}:{self.unit['ReadWritePaths'].lstrip('-')}",
            IMAGE,
        ]

    def start(self, node):
        """The node always gets a new address."""
        address = f"{SUBNET}.{next(self.numbers)}"
        self.hosts.set(self.nodes[node]["host"], address)
        self.logs[node] = self.directory / f"node-{node}.{address}.log"
        options = [f"--name=node-{node}", "--network=machines", f"--ip={address}", f"--log-opt=path={self.logs[node]}"]
        self.engine.run("run", "--detach", "--replace", *options, *self.machine(node), self.subcommand, *self.options)

    def stop(self, node):
        self.engine.run("stop", f"--time={self.unit['TimeoutStopSec']}", f"node-{node}")
        expect_clean_stop(self.engine, f"node-{node}")

    def wipe(self, node):
        self.stop(node)
        shutil.rmtree(self.directory / f"data-{node}")

    def addresses(self, protocol):
        return [(node["host"], node[f"{protocol}_port"]) for node in self.nodes]

    def unready(self, node):
        return failure(self.engine.attempt("exec", f"node-{node}", self.program, "ready", *self.options))

    def await_health(self):
        for node in range(3):
            wait_while(lambda: self.unready(node))
        super().await_health()

    def duolog(self, *arguments):
        options = ["--profile=none", f"--tls-ca={self.ca}", "--username=admin", f"--password={self.password}"]
        return attempt(self.binary, *arguments, "-b", f"{self.nodes[1]['host']}:8090", *options)

    def restart(self):
        """The restarted node is needed for a quorum when the next node stops."""
        for node in [2, 1, 0]:
            self.stop(node)
            self.start(node)
            self.await_health()

    def crash(self):
        """The machine vanishes, so the other nodes' connections to the old address get no reset."""
        process = self.engine.run("inspect", "--format={{.State.Pid}}", "node-2").strip()
        run("nsenter", "--net", f"--target={process}", "ip", "link", "set", "eth0", "down")
        self.engine.run("kill", "node-2")
        self.start(2)

    def replace(self):
        self.wipe(0)
        self.start(0)

    def restore_from(self, backup):
        for node in range(3):
            self.wipe(node)
        command = ["backup", "restore", backup, "--output=json", *self.options]
        plan = self.engine.run("run", "--rm", "--network=none", *self.machine(0), *command)
        self.environment["DUOLOG_BUCKET_RESTORE"] = json.loads(plan)["cluster_id"]
        for node in range(3):
            self.start(node)

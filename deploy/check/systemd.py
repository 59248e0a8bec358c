"""The procedures of systemd.md, run over SSH. Each machine is a container with its own network, systemd and sshd."""

import contextlib
import itertools
import json
import secrets
import time
import tomllib

from classic import Connection
from cluster import RAFT_TIMEOUTS, Cluster, expect_clean_log
from tools import DEPLOY, SUBSTITUTES, attempt, expect, failure, install, run, succeeded, wait_while

SUBNET = "198.18.0"
# The user `duolog` of the machines.
USER = 10001
CONFIG = "--config /etc/duolog/node.toml"
BALANCER = "rocketmq.example"
# HAProxy checks twice a second. These checks outlast an election with RAFT_TIMEOUTS.
FAILED_CHECKS = 24


class Systemd(Cluster):
    procedures = ["connect", "restart", "crash", "replace", "restore", "balance", "drain", "partition", "chaos"]
    balancers, client_host = [(BALANCER, 10876)], f"{SUBNET}.1"

    def deploy(self):
        self.image = self.engine.build_on_debian("machine", SUBSTITUTES / "machine.Dockerfile")
        config = (DEPLOY / "node.toml").read_text() + (DEPLOY / "haproxy/listener.toml").read_text()
        self.nodes = tomllib.loads(config)["nodes"]
        self.machines = [node["host"] for node in self.nodes]
        issued = self.issue([*self.machines, BALANCER])
        files = {name: (issued / name).read_bytes() for name in ["ca.crt", "node.crt", "node.key"]}
        install(self.directory / "etc/tls", 0, USER, 0o750, files, 0o640)
        (self.directory / "etc/node.toml").write_text(config)
        (self.directory / "etc/duolog.env").touch(0o600)
        self.add_variables(
            **RAFT_TIMEOUTS,
            DUOLOG_AUTH_INIT_USER="admin",
            DUOLOG_AUTH_INIT_USER_PASSWORD=self.password,
            DUOLOG_AUTH_INIT_USER_SECRET=self.signing_secret,
            DUOLOG_AUTH_SECRETS_KEY=secrets.token_hex(24),
            DUOLOG_BUCKET_URL="file:///var/backups/duolog",
        )
        run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", self.directory / "key")
        (self.directory / "ssh_config").write_text(
            f"User admin\nIdentityFile {self.directory}/key\nBatchMode yes\nConnectTimeout 20\nLogLevel ERROR\n"
            f"UserKnownHostsFile {self.directory}/known_hosts\nStrictHostKeyChecking accept-new\n"
        )
        self.numbers = itertools.count(2)
        self.engine.run("network", "create", "--disable-dns", f"--subnet={SUBNET}.0/24", "machines")
        self.stack.callback(self.save_journals)
        for host in self.machines[:2]:
            self.start(host)
            wait_while(lambda: "waiting to form or join" not in self.sudo(host, "journalctl -u duolog") and f"{host} does not wait")
        expect(self.unready(self.machines[0]), "a node without a cluster is ready")
        self.start(self.machines[2])

    def add_variables(self, **variables):
        with (self.directory / "etc/duolog.env").open("a") as file:
            file.writelines(f"{name}={value}\n" for name, value in variables.items())

    def save_journals(self):
        for host in [*self.machines, BALANCER]:
            (self.directory / f"{host}.log").write_text(self.engine.attempt("exec", host, "journalctl").stdout)

    def ssh(self, host, command, **options):
        return attempt("ssh", "-F", self.directory / "ssh_config", host, command, **options)

    def sudo(self, host, command, **options):
        return succeeded(self.ssh(host, f"sudo {command}", **options))

    def ip(self, host, *arguments):
        process = self.engine.run("inspect", "--format={{.State.Pid}}", host).strip()
        run("nsenter", "--net", f"--target={process}", "ip", *arguments)

    def boot(self, host, *volumes):
        """The machine always gets a new address. Only its volumes remain from an earlier boot."""
        address = f"{SUBNET}.{next(self.numbers)}"
        self.hosts.set(host, address)
        volumes += (f"{self.hosts.file}:/etc/hosts:ro", f"{self.directory}/key.pub:/home/admin/.ssh/authorized_keys:ro")
        self.engine.run(
            *["run", "--detach", "--replace", "--stop-timeout=0", f"--name={host}", f"--hostname={host}"],
            *["--network=machines", f"--ip={address}", "--no-hosts", "--tmpfs=/run", "--cgroupns=private"],
            # systemd mounts its cgroups and the unit's sandbox.
            *["--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined"],
            *(f"--volume={volume}" for volume in volumes),
            self.image,
        )
        wait_while(lambda: failure(self.ssh(host, "true")))

    def start(self, host):
        self.boot(
            host,
            f"{DEPLOY}/duolog.service:/usr/local/lib/systemd/system/duolog.service:ro",
            f"{self.directory}/etc:/etc/duolog:ro",
            f"{install(self.directory / host, USER, USER, 0o700)}:/var/lib/duolog",
            f"{install(self.directory / 'bucket', USER, USER, 0o700)}:/var/backups/duolog",
        )
        self.sudo(host, "systemctl enable --now duolog")

    def stop(self, host):
        invocation = self.sudo(host, "systemctl show --value --property=InvocationID duolog").strip()
        self.sudo(host, "systemctl stop duolog")
        code = self.sudo(host, "systemctl show --value --property=ExecMainStatus duolog").strip()
        expect_clean_log(host, code, self.sudo(host, f"journalctl _SYSTEMD_INVOCATION_ID={invocation}"))

    def wipe(self, host):
        self.stop(host)
        self.sudo(host, "find /var/lib/duolog -mindepth 1 -delete")

    def addresses(self, protocol):
        return [(node["host"], node[f"{protocol}_port"]) for node in self.nodes]

    def unready(self, host):
        return failure(self.ssh(host, f"sudo -u duolog duolog ready {CONFIG}"))

    def await_health(self):
        for host in self.machines:
            wait_while(lambda: self.unready(host))
        super().await_health()

    def duolog(self, *arguments):
        options = ["--profile=none", f"--tls-ca={self.ca}", "--username=admin", f"--password={self.password}"]
        return attempt(self.binary, *arguments, "-b", f"{self.machines[1]}:8090", *options)

    def restart(self):
        """The restarted node is needed for a quorum when the next node stops."""
        for host in reversed(self.machines):
            self.stop(host)
            self.start(host)
            self.await_health()

    def crash(self):
        """systemd restarts a killed node. Then its machine vanishes, so the connections to the old address get no reset."""
        host = self.machines[2]
        self.sudo(host, "systemctl kill --signal=KILL duolog")
        self.await_health()
        self.ip(host, "link", "set", "eth0", "down")
        self.engine.run("kill", host)
        self.start(host)

    def replace(self):
        self.wipe(self.machines[0])
        self.sudo(self.machines[0], "systemctl start duolog")

    def restore_from(self, backup):
        for host in self.machines:
            self.wipe(host)
        unit = "systemd-run --pipe --uid duolog -p EnvironmentFile=/etc/duolog/duolog.env"
        plan = self.sudo(self.machines[0], f"{unit} /usr/local/bin/duolog backup restore {backup} --output=json {CONFIG}")
        self.add_variables(DUOLOG_BUCKET_RESTORE=json.loads(plan)["cluster_id"])
        for host in self.machines:
            self.sudo(host, "systemctl start duolog")

    def balance(self):
        """HAProxy starts only now, because it reads /etc/hosts once."""
        self.boot(BALANCER, f"{DEPLOY}/haproxy/haproxy.cfg:/etc/haproxy/haproxy.cfg:ro")
        self.sudo(BALANCER, "tee /etc/haproxy/duolog-ca.crt", input=self.ca.read_text())
        self.sudo(BALANCER, "tee --append /etc/default/haproxy", input=f"FAILED_CHECKS={FAILED_CHECKS}\n")
        self.sudo(BALANCER, "systemctl restart haproxy")
        super().balance()

    def await_balancer(self, node, state):
        def other_state():
            lines = self.sudo(BALANCER, "journalctl -u haproxy").splitlines()
            *_, last = ["is UP"] + [line for line in lines if f"Server serving/node-{node} is" in line]
            return f"is {state}" not in last and f"node {node} is not {state} for HAProxy: {last}"

        wait_while(other_state)

    def open_connections(self):
        """HAProxy gives them to the available nodes in turn."""
        return [self.stack.enter_context(Connection(self, *self.balancers[0])) for _ in range(6)]

    @contextlib.contextmanager
    def dropping_packets(self, destinations):
        """Node 0 sends nothing to these hosts. HAProxy must close its connections, and only those."""
        for node in range(3):
            self.await_balancer(node, "UP")
        connections = self.open_connections()
        for host in destinations:
            self.ip(self.machines[0], "route", "add", "blackhole", self.hosts.addresses[host])
        wait_while(lambda: (closed := sum(each.is_closed() for each in connections)) != 2 and f"{closed} of 6 connections are closed")
        yield
        self.ip(self.machines[0], "route", "flush", "type", "blackhole")

    def dead_node(self):
        return self.dropping_packets([*self.machines[1:], BALANCER])

    def partition(self):
        """Node 0 reaches HAProxy, but not the other nodes."""
        with self.dropping_packets(self.machines[1:]):
            for connection in self.open_connections():
                connection.route()

    def drain(self):
        """A node that shuts down keeps its connections, and gets no new ones."""
        self.await_balancer(0, "UP")
        host, before = self.machines[0], self.open_connections()
        # The node waits only if the cluster has RocketMQ clients.
        before[0].route()
        self.sudo(host, "systemctl stop --no-block duolog")
        self.await_balancer(0, "stopping")
        after = self.open_connections()
        time.sleep(FAILED_CHECKS / 2 + 1)
        for connection in before:
            connection.route()
        self.stop(host)
        for connection in after:
            connection.route()
        self.sudo(host, "systemctl start duolog")

    def chaos(self):
        self.run_chaos("systemd", f"--set=SSH=ssh -F {self.directory}/ssh_config", f"--name-server={BALANCER}:10876")

"""The procedures of compose/README.md, run by Docker Compose against podman's Docker API, or on Docker's engine in a guest."""

import contextlib
import json
import socket
import ssl
import time

from cluster import RAFT_TIMEOUTS, TOPIC, Cluster, GuestCluster, expect_clean_stop
from podman import IMAGE
from tools import DEPLOY, attempt, compose_project, expect, expect_failure, fetch, in_background, run, succeeded, wait_while

FIRST_PORTS = {"kafka": 9092, "rocketmq": 8081, "remoting": 9876, "http": 8090}


class Project(Cluster):
    overrides = {}

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.project = compose_project(self.directory)
        services = {service: {"environment": RAFT_TIMEOUTS, **self.overrides} for service in self.services}
        (self.project / "timeouts.json").write_text(json.dumps({"services": services}))
        self.stack.callback(lambda: (self.directory / "nodes.log").write_text(self.attempt("logs").stdout))

    def attempt(self, *arguments):
        environment = self.engine.environment | {"DUOLOG_IMAGE": IMAGE, "COMPOSE_FILE": f"{self.file}:timeouts.json"}
        return attempt("docker-compose", *arguments, cwd=self.project, env=environment, timeout=5 * self.seconds)

    def compose(self, *arguments):
        return succeeded(self.attempt(*arguments))

    def up(self, *arguments):
        """Without systemd, podman has no timer for the health checks that Compose waits for."""
        results = []
        command = in_background(lambda: results.append(self.attempt("up", "--detach", "--wait", *arguments)))
        while command.is_alive():
            time.sleep(3)
            for container in self.engine.attempt("ps", "--quiet", "--filter=health=starting").stdout.split():
                self.engine.attempt("healthcheck", "run", container)
        expect(results, "`docker compose up` timed out")
        succeeded(results[0])

    def addresses(self, protocol):
        return [("127.0.0.1", FIRST_PORTS[protocol] + 100 * node) for node in range(len(self.services))]

    def duolog(self, *arguments):
        return self.attempt("exec", "-T", self.services[-1], "duolog", *arguments)


class Compose(Project):
    file, services = "compose.yaml", ["duolog-0", "duolog-1", "duolog-2"]
    procedures = ["connect", "renew", "restart", "replace", "restore", "add_haproxy", "balance", "chaos"]
    balancers = [("127.0.0.1", 10876)]

    def deploy(self):
        run(self.project / "setup.sh")
        variables = dict(line.split("=") for line in (self.project / ".env").read_text().split())
        self.password, self.signing_secret = variables["ADMIN_PASSWORD"], variables["ADMIN_SIGNING_SECRET"]
        self.up()
        self.compose("cp", "duolog-0:/etc/duolog/tls/ca.crt", ".")
        self.ca = self.project / "ca.crt"

    def renew(self):
        address = self.addresses("kafka")[0]
        old = ssl.get_server_certificate(address)
        self.compose("run", "--rm", "certificates")
        wait_while(lambda: ssl.get_server_certificate(address) == old and "node 0 serves its old certificate")

    def restart(self):
        for node, service in enumerate(self.services):
            self.administer("cluster", "can-stop", "--id", node, "--wait", 300)
            self.up("--no-deps", "--force-recreate", service)

    def replace(self):
        self.compose("stop", "duolog-0")
        expect_clean_stop(self.engine, "duolog-duolog-0-1")
        self.compose("rm", "--stop", "--force", "duolog-0")
        self.engine.run("volume", "rm", "duolog_data-0")
        self.up("--no-deps", "duolog-0")

    def restore_from(self, backup):
        plan = self.compose("run", "--rm", "--no-deps", "duolog-0", "backup", "restore", backup, "--output=json")
        with (self.project / ".env").open("a") as variables:
            print(f"BUCKET_RESTORE={json.loads(plan)['cluster_id']}", file=variables)
        self.compose("down")
        self.engine.run("volume", "rm", "duolog_data-0", "duolog_data-1", "duolog_data-2")
        self.up()

    def add_haproxy(self):
        """The nodes restart after HAProxy's start, so it must follow their new addresses."""
        image = self.engine.build_on_debian("duolog-haproxy", DEPLOY / "haproxy/Dockerfile")
        with (self.project / ".env").open("a") as variables:
            print(f"HAPROXY_IMAGE={image}", file=variables)
        self.file += ":haproxy.yaml"
        self.up("haproxy")
        self.restart()
        expect_failure(self.attempt("exec", "-T", "haproxy", "wc", "/etc/duolog/tls/node.key"), "Permission denied")
        # The engine replaces a client's loopback address.
        self.client_host = json.loads(self.engine.run("network", "inspect", "duolog_default"))[0]["subnets"][0]["gateway"]

    @contextlib.contextmanager
    def dead_node(self):
        self.compose("kill", "duolog-0")
        yield
        expect("duolog-0" not in self.compose("ps", "--services", "--status=running"), "the killed node runs")
        self.up("--no-deps", "duolog-0")

    def chaos(self):
        self.run_chaos("compose", "--name-server=127.0.0.1:10876")


class DockerProject(GuestCluster, Project):
    # At the image's interval, the health checks would take most of the emulated CPU.
    overrides = {"healthcheck": {"interval": "30s", "timeout": "30s", "start_interval": "10s", "start_period": "5m"}}

    def up(self, *arguments):
        self.compose("up", "--detach", "--wait", *arguments)


class DockerCompose(DockerProject, Compose):
    procedures = ["connect", "chaos"]

    def chaos(self):
        self.run_chaos("compose")


class Development(DockerProject):
    file, services = "dev.yaml", ["duolog"]
    procedures = ["connect", "restart"]

    def deploy(self):
        self.up()
        expect("development node is open" in self.compose("logs"), "the node does not say that it is open")

    def connect(self):
        expect(fetch(*self.addresses("http")[0], None, "/health")[0] == 200, "the HTTP port is not published")
        for address in self.addresses("rocketmq") + self.addresses("remoting"):
            socket.create_connection(address, 10).close()
        command = ["consume", TOPIC, "--from-beginning", "--until-end", "-b", "duolog:19092"]
        expect(self.engine.run("run", "--rm", "--network=duolog-dev_default", IMAGE, *command), "another container reads nothing")

    def restart(self):
        self.compose("stop")
        expect_clean_stop(self.engine, "duolog-dev-duolog-1")
        self.compose("down")
        self.up()

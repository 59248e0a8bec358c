"""Docker's engine, in a guest. Its clients run on the host, and reach the published ports at 127.0.0.1, as with Docker Desktop."""

import os
from pathlib import Path

from guest import ADDRESS, LINK, SHELL_PORT, WAIT_SECONDS_MAX, Guest
from podman import IMAGE
from tools import attempt, failure, run, succeeded, wait_while

API_PORT = 2375


class Docker:
    """It has the methods of `Podman` that the checks call. podman builds the image, because the guest cannot download."""

    def __init__(self, stack, podman):
        self.guest = Guest(stack)
        self.environment = os.environ | {"DOCKER_HOST": f"tcp://{ADDRESS}:{API_PORT}", "DOCKER_CONFIG": f"{self.guest.directory}/docker"}
        self.guest.start_containerd()
        self.guest.serve("dockerd", "--containerd=/run/containerd/containerd.sock", f"--host=tcp://{ADDRESS}:{API_PORT}", "--tls=false")
        wait_while(lambda: failure(self.attempt("version")), WAIT_SECONDS_MAX)
        self._forward_loopback(stack)
        self._load_image(podman)
        print(f"  Docker {self.run('version', '--format={{.Server.Version}}').strip()} has loaded the image")

    def _forward_loopback(self, stack):
        Path(f"/proc/sys/net/ipv4/conf/{LINK}/route_localnet").write_text("1")
        for rule in [f"OUTPUT -d 127.0.0.1 -p tcp -j DNAT --to-destination {ADDRESS}", f"POSTROUTING -o {LINK} -j MASQUERADE"]:
            run("iptables", "--table=nat", "--insert", *rule.split())
            stack.callback(run, "iptables", "--table=nat", "--delete", *rule.split())
        ports = f"-p tcp -m multiport ! --dports {SHELL_PORT},{API_PORT}"
        self.guest.run("echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet")
        self.guest.run(f"iptables --table nat --insert PREROUTING -i eth0 {ports} -j DNAT --to-destination 127.0.0.1")

    def _load_image(self, podman):
        file = self.guest.directory / "image.tar"
        podman.run("save", "--output", file, IMAGE)
        self.run("load", "--input", file)
        file.unlink()

    def attempt(self, *arguments, timeout=WAIT_SECONDS_MAX, **options):
        return attempt("docker", *arguments, env=self.environment, timeout=timeout, **options)

    def run(self, *arguments, **options):
        return succeeded(self.attempt(*arguments, **options))

    def clear(self):
        """Removes all but the images."""
        if containers := self.run("ps", "--all", "--quiet").split():
            self.run("rm", "--force", *containers)
        self.run("volume", "prune", "--all", "--force")
        self.run("network", "prune", "--force")

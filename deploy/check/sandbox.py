"""A substitute for a container engine: namespaces, host names and published ports.

The check has its own network namespace, which is the "outside". Each container has another, on a common bridge.
"""

import contextlib
import itertools
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import threading
from dataclasses import dataclass, field
from pathlib import Path

from tools import DEPLOY, attempt, expect, run, succeeded

SUBNET = "198.18.0"


@dataclass
class Spec:
    """The container specification that an orchestrator passes to its engine."""

    hostname: str
    command: list
    environment: dict
    user: str
    # (directory, mount point, whether it is read-only)
    mounts: list
    dns_name: str = ""
    # {(outside address, outside port): container port}
    ports: dict = field(default_factory=dict)
    pre_stop: list = field(default_factory=list)
    grace_seconds: int = 10


class Image:
    """The last stage of the Dockerfile. This machine's /usr replaces the base image, and `binary` the build stage."""

    def __init__(self, directory, binary):
        self.binary, self.root, self.environment = binary, directory / "image", {}
        self._install(binary)
        text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ")
        for instruction, rest in re.findall(r"^([A-Z]+) (.*)", text[text.rindex("\nFROM ") :], re.MULTILINE):
            if instruction == "RUN":
                run("bwrap", *self.file_system("--bind"), "sh", "-c", rest)
            elif instruction == "ENV":
                self.environment |= dict(pair.split("=", 1) for pair in shlex.split(rest))
            elif instruction == "USER":
                self.user = rest
            elif instruction == "ENTRYPOINT":
                self.entry_point = json.loads(rest)
            elif instruction == "CMD":
                self.arguments = json.loads(rest)
            elif instruction == "HEALTHCHECK":
                self.health_check = json.loads(rest.split(" CMD ")[1])

    def _install(self, binary):
        for name in ["etc", "dev", "proc", "usr/local/bin", "usr/local/lib"]:
            (self.root / name).mkdir(parents=True)
        for name in ["bin", "sbin", "lib", "lib64"]:
            (self.root / name).symlink_to(f"usr/{name}")
        files = {"passwd": "root:x:0:0::/:\n", "group": "root:x:0:\n", "nsswitch.conf": "hosts: files\n", "hosts": ""}
        for name, text in files.items():
            (self.root / "etc" / name).write_text(text)
        shutil.copy(binary, self.root / "usr/local/bin/duolog")
        for library in re.findall(r"=> (/(?!lib|usr/lib).*) \(", run("ldd", binary)):
            shutil.copy(library, self.root / "usr/local/lib")

    def file_system(self, bind="--ro-bind"):
        local = ["--ro-bind", self.root / "usr/local", "/usr/local"]
        return [bind, self.root, "/", "--ro-bind", "/usr", "/usr", *local, "--dev", "/dev", "--proc", "/proc"]


class Engine:
    """Runs containers by host name."""

    def __init__(self, directory, image):
        self.directory, self.image = directory, image
        self.containers, self.relays, self.outside_names = {}, {}, {}
        self.numbers = itertools.count(2)
        self.inside_hosts, self.outside_hosts = directory / "inside.hosts", directory / "outside.hosts"
        self.names_are_public = False
        self.update_names()
        run("mount", "--bind", self.outside_hosts, "/etc/hosts")
        ip("link add bridge0 type bridge", f"address add {SUBNET}.1/24 dev bridge0", "link set bridge0 up")

    def close(self):
        for container in self.containers.values():
            container.signal(signal.SIGKILL)
            container.process.wait()
            container.disconnect()
        for relay in self.relays.values():
            relay.shutdown(socket.SHUT_RDWR)
            relay.close()
        ip("link delete bridge0")
        run("umount", "/etc/hosts")

    def update_names(self):
        inside = {container.spec.dns_name: container.address for container in self.containers.values()}
        outside = inside if self.names_are_public else self.outside_names
        for file, names in [(self.inside_hosts, inside), (self.outside_hosts, outside)]:
            # In place and without truncation, because the file is mounted and in use.
            with open(os.open(file, os.O_WRONLY | os.O_CREAT, 0o644), "w") as hosts:
                lines = [f"{address} {name}\n" for name, address in ({"localhost": "127.0.0.1"} | names).items()]
                hosts.write("".join(lines).ljust(2048, "\n"))

    def sandbox(self, spec, command, *options):
        """The command line that runs `command` with the files, user and environment of `spec`."""
        words = ["bwrap", *options, *self.image.file_system(), "--ro-bind", self.inside_hosts, "/etc/hosts"]
        for directory, target, is_read_only in spec.mounts:
            # A container engine also creates a missing mount point.
            (self.image.root / target[1:]).mkdir(parents=True, exist_ok=True)
            words += ["--ro-bind" if is_read_only else "--bind", directory, target]
        words += ["--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", spec.hostname, "--chdir", "/", "--clearenv"]
        base = {"PATH": "/usr/local/bin:/usr/bin", "LD_LIBRARY_PATH": "/usr/local/lib"}
        for name, value in (base | spec.environment).items():
            words += ["--setenv", name, value]
        user, group, *more = spec.user.split(":")
        expect(user != "0", f"{spec.hostname} would run as root")
        identity = ["--reuid", user, "--regid", group, "--groups", ",".join([group, *more])]
        return [str(word) for word in [*words, "setpriv", *identity, "--bounding-set=-all", "--no-new-privs", *command]]

    def run_once(self, spec, *command):
        """Runs a command in a new container without a network."""
        return run(*self.sandbox(spec, command or spec.command, "--unshare-net"))

    def start(self, spec):
        """Starts a container, always with a new address."""
        self.containers[spec.hostname] = container = Container(self, spec, next(self.numbers))
        self.update_names()
        for outside, port in spec.ports.items():
            if outside not in self.relays:
                self.relays[outside] = relay = socket.create_server(outside)
                in_background(self._accept, relay, spec.hostname, port)
        return container

    def remove(self, container):
        """Stops a container as an orchestrator does, and returns its exit code."""
        if container.process.poll() is None:
            if container.spec.pre_stop:
                container.run(*container.spec.pre_stop)
            container.signal(signal.SIGTERM)
        code = container.process.wait(container.spec.grace_seconds)
        del self.containers[container.spec.hostname]
        container.disconnect()
        self.update_names()
        return code

    def _accept(self, relay, hostname, port):
        with contextlib.suppress(OSError):
            while True:
                in_background(self._relay, relay.accept()[0], hostname, port)

    def _relay(self, client, hostname, port):
        with client, contextlib.suppress(OSError, KeyError):
            with socket.create_connection((self.containers[hostname].address, port), timeout=2) as server:
                server.settimeout(None)
                requests = in_background(copy, client, server)
                copy(server, client)
                requests.join()


class Container:
    def __init__(self, engine, spec, number):
        self.engine, self.spec = engine, spec
        self.namespace, self.address = f"host{number}", f"{SUBNET}.{number}"
        self.log = engine.directory / f"{spec.hostname}.{number}.log"
        name = self.namespace
        ip(f"netns add {name}", f"link add {name} type veth peer eth0 netns {name}", f"link set {name} master bridge0 up")
        ip(f"address add {self.address}/24 dev eth0", "link set eth0 up", "link set lo up", namespace=name)
        reader, writer = os.pipe()
        with self.log.open("w") as log, open(reader) as info:
            command = self._command(spec.command, "--info-fd", writer)
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[writer])
            os.close(writer)
            self.pid = json.load(info)["child-pid"]

    def _command(self, command, *options):
        return ["nsenter", f"--net=/run/netns/{self.namespace}", *self.engine.sandbox(self.spec, command, *options)]

    def attempt(self, *command):
        """Runs a command as `docker exec` does."""
        return attempt(*self._command(command))

    def run(self, *command):
        return succeeded(self.attempt(*command))

    def signal(self, number):
        if self.process.poll() is None:
            os.kill(self.pid, number)

    def disconnect(self):
        ip(f"link delete {self.namespace}", f"netns delete {self.namespace}")


def prepare_outside():
    """Sets up the check's own namespaces."""
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    ip("link set lo up")


def ip(*commands, namespace=None):
    run("ip", *(["-netns", namespace] if namespace else []), "-batch", "-", input="\n".join(commands))


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread

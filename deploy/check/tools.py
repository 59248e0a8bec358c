"""Wrappers that run the deployment tools and return their output."""

import contextlib
import http.client
import json
import os
import shutil
import subprocess
import threading
import time
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parent.parent
CHART = DEPLOY / "helm/duolog"
SUBSTITUTES = DEPLOY / "check/substitutes"
REQUIRED_VALUES = {"image": {"repository": "duolog"}, "auth": {"existingSecret": "auth"}}


class Failure(Exception):
    """A check failed."""


class NotRun(Exception):
    """A check lacks something that it cannot install."""


def expect(condition, problem):
    if not condition:
        raise Failure(problem)


def attempt(*command, timeout=180, **options):
    options.setdefault("input", "")
    return subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=timeout, **options)


def succeeded(result):
    """Returns the standard output of a command that must have exited with 0."""
    command = " ".join(result.args[-12:])
    expect(result.returncode == 0, f"`… {command}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def run(*command, **options):
    return succeeded(attempt(*command, **options))


def expect_failure(result, reason):
    expect(result.returncode != 0 and reason in result.stderr, f"expected an error with {reason!r}: {result.stderr}")


def failure(result):
    """Describes a command's failure. It is empty after a success."""
    return f"exit code {result.returncode}: {result.stdout}{result.stderr}" if result.returncode else ""


def wait_while(problem, seconds=120):
    """Polls until `problem` returns no text."""
    deadline = time.monotonic() + seconds
    while text := problem():
        expect(time.monotonic() < deadline, f"after {seconds} s: {text}")
        time.sleep(0.3)


@contextlib.contextmanager
def serving(directory, program, *arguments):
    """Runs a server, with its log in `directory`."""
    with (directory / f"{program}.log").open("w") as log:
        with subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
            try:
                yield
            finally:
                process.kill()


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def fetch(host, port, context, path, method="GET", **options):
    """Returns an HTTP response's status, text and headers. The status is 0 without a response. A `context` selects TLS."""
    if context:
        connection = http.client.HTTPSConnection(host, port, timeout=30, context=context)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=30)
    try:
        connection.request(method, path, **options)
        response = connection.getresponse()
        return response.status, response.read().decode(), response.headers
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error), {}
    finally:
        connection.close()


def install(directory, owner, group, mode, files=None, file_mode=0):
    """Creates a directory if it is missing, and writes `files` into it: bytes by name."""
    directory.mkdir(parents=True, exist_ok=True)
    modes = {directory: mode}
    for name, content in (files or {}).items():
        (directory / name).write_bytes(content)
        modes[directory / name] = file_mode
    for path, path_mode in modes.items():
        os.chown(path, owner, group)
        os.chmod(path, path_mode)
    return directory


def prepare_outside():
    """Sets up the check's own namespaces, which are outside of all containers."""
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    run("ip", "link", "set", "lo", "up")


class Hosts:
    """A file that replaces /etc/hosts in the check's mount namespace until `stack` is closed."""

    def __init__(self, stack, directory):
        self.file, self.addresses, self.lock = directory / "hosts", {}, threading.Lock()
        self.set("localhost", "127.0.0.1")
        run("mount", "--bind", self.file, "/etc/hosts")
        stack.callback(run, "umount", "--lazy", "/etc/hosts")

    def set(self, name, address):
        # In place and without truncation, because the file is mounted and in use.
        with self.lock, open(os.open(self.file, os.O_WRONLY | os.O_CREAT, 0o644), "w") as file:
            self.addresses[name] = address
            file.write("".join(f"{address} {name}\n" for name, address in self.addresses.items()).ljust(2048, "\n"))


def helm(subcommand, values):
    name = ["duolog"] if subcommand == "template" else ["--strict"]
    options = ["--namespace", "streams", "--values", "-"]
    return attempt("helm", subcommand, *name, CHART, *options, input=json.dumps(REQUIRED_VALUES | values))


def helm_objects(values):
    return [found for found in yaml.safe_load_all(succeeded(helm("template", values))) if found]


def compose_project(directory):
    """Copies the Compose files, so that the user's own .env stays untouched."""
    ignored = shutil.ignore_patterns(".env")
    return Path(shutil.copytree(DEPLOY / "compose", directory / "deploy/compose", ignore=ignored))


def compose_config(*files):
    return attempt("docker-compose", *(f"--file={file}" for file in files), "config", "--format", "json")

"""Wrappers that run the deployment tools and return their output."""

import json
import shutil
import subprocess
import time
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parent.parent
CHART = DEPLOY / "helm/duolog"
REQUIRED_VALUES = {"image": {"repository": "duolog"}, "auth": {"existingSecret": "auth"}}


class Failure(Exception):
    """A check failed."""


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


def compose_config(project):
    return attempt("docker-compose", "--project-directory", project, "config", "--format", "json")

"""Compares one node of the archive with one of Apache Kafka. deploy/artifacts.md describes the method."""

import os
import re
import statistics
import subprocess
import time
from pathlib import Path

from artifacts import first_record
from podman import online
from tools import DEPLOY, run, wait_while

KAFKA = DEPLOY.parent / "chaos-tests/peers/kafka/kafka.sh"
PORT = 9092
ROUNDS = 3
IDLE_SECONDS = 10


def measure(started, pid):
    """Returns the seconds until the first record, and the anonymous resident MB after a pause."""
    seconds = first_record(PORT) - started
    time.sleep(IDLE_SECONDS)
    status = Path(f"/proc/{pid}/status").read_text()
    return seconds, int(re.search(r"RssAnon:\s+(\d+)", status)[1]) * 1024 / 1e6


def duolog(release, directory):
    directory.mkdir()
    started = time.monotonic()
    with (directory / "log").open("w") as log:
        with subprocess.Popen([release.binary, "start", "--dev"], cwd=directory, stdout=log, stderr=log) as node:
            try:
                return measure(started, node.pid)
            finally:
                node.kill()


def kafka():
    environment = os.environ | {"KAFKA_CLUSTER": "ratios", "KAFKA_BASE_PORT": str(PORT)}
    environment.pop("JAVA_TOOL_OPTIONS", None)
    try:
        run(KAFKA, "prepare", 1, env=environment)
        started = time.monotonic()
        run(KAFKA, "launch-node", 0, env=environment)
        return measure(started, run(KAFKA, "pids", env=environment).split()[1])
    finally:
        run(KAFKA, "stop", env=environment)
        # A killed JVM keeps its sockets until its last thread has exited.
        wait_while(lambda: run("ss", "--no-header", "--listening", "--tcp", f"sport = :{PORT}"))


def compressed_mb(path):
    return int(run("bash", "-o", "pipefail", "-c", 'tar -cz "$0" | wc -c', path, timeout=900)) / 1e6


def report(release, directory):
    """Prints the ratios. They depend on the machine, so a missed target is no failure."""
    jars = online(KAFKA, "distribution").splitlines()[-1]
    online(KAFKA, "install")
    rounds = [(*duolog(release, directory / str(number)), *kafka()) for number in range(ROUNDS)]
    seconds, anonymous, kafka_seconds, kafka_anonymous = map(statistics.median, zip(*rounds))
    modules = "--add-modules=java.se,jdk.unsupported"
    run("jlink", modules, "--strip-debug", "--no-man-pages", "--no-header-files", "--output", directory / "java", timeout=900)
    jars_mb, java_mb = compressed_mb(jars), compressed_mb(directory / "java")
    print("  | | Duolog | Kafka | ratio | target |\n  |---|---|---|---|---|")
    for name, ours, theirs, target, digits in [
        ("from start to the first acknowledged record, s", seconds, kafka_seconds, 0.1, 2),
        ("download, MB", release.archive.stat().st_size / 1e6, jars_mb + java_mb, 0.25, 0),
    ]:
        verdict = "met" if ours / theirs <= target else "**missed**"
        print(f"  | {name} | {ours:.{digits}f} | {theirs:.{digits}f} | {ours / theirs:.3f} | ≤ {target}: {verdict} |")
    print(f"  Without mapped files, Duolog has {anonymous:.0f} MB resident, and Kafka {kafka_anonymous:.0f} MB.")
    print(f"  Kafka's download has {jars_mb:.0f} MB of jars and {java_mb:.0f} MB of Java {run('jlink', '--version').strip()}.")
    print(f"  The compressed image has {compressed_mb(release.image):.0f} MB. The load average is {os.getloadavg()[0]:.1f}.")

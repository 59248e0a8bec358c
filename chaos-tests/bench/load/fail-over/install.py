"""Installs the clients, builds the probes into the directory of the argument, and prints their commands as JSON.

A probe's arguments are ADDRESSES PRODUCERS_TOPIC CONSUMERS_TOPIC PAUSE_MS ROLE…. A role is `producer` or `consumer`, with the suffix `_tuned`
for the settings of docs/operations/fail-over.md. Each role is one client, which prints the role's index after each success.
A producer waits for each acknowledgement, and then pauses. After a failed send, it prints "INDEX failed".
Kafka's clients also have the role `member=GROUP`, which succeeds when it has received records and committed their offsets.
A probe exits when its input ends.
"""
import json
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[2] / "conformance"))
from harness import install

directory = Path(sys.argv[1])
output, sys.stdout = sys.stdout, sys.stderr
libraries = install.jars("clients,classic") / "*"
install.run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", libraries, "-d", directory, *HERE.glob("*.java"))
for program in "franz_probe", "placement":
    install.run("go", "build", "-buildvcs=false", "-o", directory / program, HERE / f"{program}.go")
java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Duser.home={directory}",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{directory}:{libraries}"]
json.dump({
    "java": [*java, "KafkaProbe"],
    "classic": [*java, "ClassicProbe"],
    "classic_haproxy": [*java, "ClassicProbe"],
    "grpc": [*java, "GrpcProbe"],
    "librdkafka": [install.python_environment() / "bin/python", HERE / "librdkafka_probe.py"],
    "franz_go": [directory / "franz_probe"],
    "placement": [directory / "placement"],
}, output, default=str)

"""The artifacts of `cargo xtask release`: builds the image and the chart package, and runs the archive and the image."""

import contextlib
import json
import re
import shutil
import socket
import statistics
import sys
import time

from confluent_kafka import Consumer, Producer

from cluster import RAFT_TIMEOUTS
from podman import CACHE, IMAGE, online
from tools import CHART, DEPLOY, REQUIRED_VALUES, NotRun, expect, expect_failure, failure, fetch, install, run, wait_while

DEBIAN_IMAGE = re.search(r"ARG BASE_IMAGE=(.*)", (DEPLOY / "Dockerfile").read_text())[1]
UBUNTU_IMAGE = "docker.io/library/ubuntu:24.04"
EXAMPLES = DEPLOY.parent / "docs/examples/testcontainers"
START_SECONDS_MAX = 3
SMALL_MEMORY_MIB = 384
TOPIC = "first"


class Release:
    """The files in dist/. `cargo xtask dist` has left the archive's content in `prefix`."""

    def __init__(self, archive):
        self.archive = archive
        self.prefix = archive.with_name(archive.name.removesuffix(".tar.gz"))
        self.version = re.match(r"duolog-(.*)-linux-", archive.name)[1]
        self.binary = self.prefix / "bin/duolog"
        self.image = archive.with_name(f"{self.prefix.name}.image.tar")
        self.chart = archive.with_name(f"duolog-{self.version}.tgz")

    def build(self, engine, base, source):
        """Writes the image and the chart package. The engine's IMAGE is then the one that it has loaded from the file."""
        revision = run("git", "-C", DEPLOY, "describe", "--always", "--dirty", "--exclude=*", "--abbrev=40").strip()
        engine.build(self.prefix, base, VERSION=self.version, REVISION=revision, SOURCE=source)
        name = f"localhost/duolog:{self.version}"
        self.image.unlink(missing_ok=True)
        engine.run("tag", IMAGE, name)
        engine.run("save", "--output", self.image, name)
        engine.run("rmi", IMAGE, name)
        engine.run("load", "--input", self.image)
        engine.run("tag", name, IMAGE)
        run("helm", "package", CHART, "--version", self.version, "--app-version", self.version, "--destination", self.chart.parent)
        values = json.dumps(REQUIRED_VALUES | {"tls": {"existingSecret": "tls"}})
        objects = run("helm", "template", self.chart, "--values", "-", input=values)
        expect(f"duolog:{self.version}" in objects, "the chart package does not name the image's version")
        for file in [self.image, self.chart]:
            file.with_name(f"{file.name}.sha256").write_text(run("sha256sum", file.name, cwd=file.parent))
            print(f"  {file}")
        print(f"  the image's base is {base or 'from debootstrap'}")


def first_record(port, value=b"first"):
    """Waits for a starting broker to create TOPIC and acknowledge a record. Returns that moment, on the monotonic clock."""
    deadline = time.monotonic() + 300

    def poll(condition):
        # A client's own backoff would be longer than Duolog's start.
        while not condition():
            expect(time.monotonic() < deadline, f"no broker serves on port {port}")
            time.sleep(0.01)

    def listens():
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return True

    poll(listens)
    backoff = {"retry.backoff.ms": 10, "retry.backoff.max.ms": 20, "topic.metadata.refresh.fast.interval.ms": 10}
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", "acks": "all", "linger.ms": 0, "log_level": 0} | backoff)
    poll(lambda: producer.list_topics(TOPIC, 120).topics[TOPIC].partitions)
    reports = []
    producer.produce(TOPIC, value, partition=0, on_delivery=lambda error, _: reports.append((error, time.monotonic())))
    producer.flush(120)
    expect(reports and not reports[0][0], f"the record was not acknowledged: {reports}")
    return reports[0][1]


def expect_records(port, values):
    config = {"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "check", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with Consumer(config) as consumer:
        consumer.subscribe([TOPIC])
        found = [record.value() for record in consumer.consume(len(values), 120)]
    expect(found == values, f"expected {len(values)} records such as {values[:2]!r:.200}, found {len(found)}: {found[:2]!r:.200}")


def expect_console(port):
    status, page, _ = fetch("localhost", port, None, "/")
    expect(status == 200 and "<script" in page, f"the console responded with {status}: {page}")


def check_contents(release, directory):
    run("sha256sum", "--check", f"{release.archive}.sha256", cwd=release.archive.parent)
    run("tar", "-xzf", release.archive, "-C", directory, "--strip-components=1")
    licences = (directory / "share/doc/duolog/licences/crates.txt").read_text()
    # Panic messages name the sources of most crates.
    programs = list(directory.glob("bin/*"))
    crates = {name for file in programs for name in re.findall(rb"/registry/src/[\w.-]+/([\w-]+?)-\d+\.\d+\.", file.read_bytes())}
    missing = [name for name in crates if f"\n  {name.decode()} " not in licences]
    expect(crates and not missing, f"of {len(crates)} crates in the programs, these have no licence: {missing}")
    expect((directory / "share/doc/duolog/licences/rocksdb").is_dir(), "the licence of RocksDB is missing")
    versions = re.findall(r"GLIBC_2\.(\d+)", run("readelf", "--version-info", *programs, *directory.glob("lib/duolog*/*")))
    print(f"  has the licences of all {len(crates)} crates that its programs name, and needs glibc 2.{max(map(int, versions))}")


def check_archive(release, engine, root, directory):
    """An ordinary user unpacks the archive on the image `root`, and runs three nodes."""
    user = ["--user=1000:1000", "--cap-drop=all", "--env=HOME=/var/tmp", "--workdir=/var/tmp"]
    options = ["--name=clean", "--init", "--network=host", f"--volume={release.archive}:/duolog.tar.gz:ro", *user]
    engine.run("run", "--detach", *options, engine.base(root), "sleep", "infinity")
    system = engine.run("exec", "clean", "sh", "-c", ". /etc/os-release && echo $PRETTY_NAME").strip()
    engine.run("exec", "clean", "tar", "-xzf", "/duolog.tar.gz")
    duolog = ["exec", "clean", f"{release.prefix.name}/bin/duolog"]
    engine.run(*duolog, "chaos", "--help")
    seconds = []
    for _ in range(3):
        started = time.monotonic()
        engine.run(*duolog, "dev", "--detach", "--fresh")
        seconds.append(first_record(9092) - started)
        expect_records(9092, [b"first"])
        expect_console(8090)
        engine.run(*duolog, "dev", "stop")
    print(f"  {system}: `duolog dev` acknowledged a record after {', '.join(f'{each:.2f}' for each in seconds)} s")
    expect(statistics.median(seconds) <= START_SECONDS_MAX, f"expected at most {START_SECONDS_MAX} s on an idle machine")


def check_ubuntu(release, engine, root, directory):
    if not root:
        raise NotRun("there is no Ubuntu root. Pass --pull or --ubuntu-image")
    check_archive(release, engine, root, directory)


def check_image(release, engine, directory):
    labels = json.loads(engine.run("image", "inspect", IMAGE))[0]["Labels"]
    expect(labels["org.opencontainers.image.version"] == release.version, f"the labels lack the version: {labels}")

    @contextlib.contextmanager
    def node(*options):
        container = engine.run("run", "--detach", *options, IMAGE).strip()
        try:
            wait_while(lambda: failure(engine.attempt("healthcheck", "run", container)))
            yield container
            engine.run("stop", container)
        finally:
            log = engine.attempt("logs", container)
            (directory / "node.log").write_text(log.stdout + log.stderr)
        expect("development node is open" in log.stdout and "stopped cleanly" in log.stdout, f"unexpected log: {log.stdout}")
        engine.run("rm", container)

    with node(*(f"--publish=127.0.0.1:{ports}:{ports}" for ports in [9092, 8081, "9876-9881", 8090])) as container:
        first_record(9092)
        expect_records(9092, [b"first"])
        expect_console(8090)
        expect(TOPIC in engine.run("exec", container, "duolog", "topic", "list"), "the image's command line lists no topic")
    print("  published ports and no setting: a healthy node that says that it is open")

    values = []
    for port in [19092, 29092]:
        with node(f"--publish={port}:9092", f"--env=DUOLOG_NODES_0_KAFKA_PORT={port}", "--volume=data:/var/lib/duolog", "--read-only"):
            values.append(b"through %d" % port)
            first_record(port, values[-1])
            expect_records(port, values)
    print("  mapped ports: a new container with another port has the records of the volume")

    expect_failure(engine.attempt("run", "--rm", "--env=DUOLOG_JOIN=other:7070", IMAGE), "without --dev")
    print("  the default command refuses the environment of a cluster")

    published = [f"--publish=127.0.0.1:{port}:{port}" for port in [9092, 8090]]
    with node(*published, f"--memory={SMALL_MEMORY_MIB}m", f"--memory-swap={SMALL_MEMORY_MIB}m") as container:
        check_memory(engine, container)

    # OpenShift assigns a user without an entry in /etc/passwd, and gives the volume to its group.
    volume = install(directory / "volume", 0, 123456, 0o2770)
    with node(*published, "--user=123456:0", "--group-add=123456", f"--volume={volume}:/var/lib/duolog", "--read-only"):
        first_record(9092)
    print("  an arbitrary user runs a node")

    check_three_nodes(engine)


def check_memory(engine, container):
    """The node writes and reads more than its container's memory."""
    first_record(9092)
    limit_bytes = int(re.search(r"^duolog_memory_limit_bytes (\d+)", fetch("localhost", 8090, None, "/metrics")[1], re.M)[1])
    expect(limit_bytes < SMALL_MEMORY_MIB << 20, f"the node plans for {limit_bytes} bytes in a container of {SMALL_MEMORY_MIB} MiB")
    producer, count = Producer({"bootstrap.servers": "127.0.0.1:9092", "message.timeout.ms": 0}), 2 * SMALL_MEMORY_MIB
    for _ in range(count):
        producer.produce(TOPIC, bytes(900_000), partition=0)
    expect(producer.flush(600) == 0, "records were not acknowledged")
    expect_records(9092, [b"first"] + [bytes(900_000)] * count)
    peak_kib = int(re.search(r"VmHWM:\s*(\d+)", engine.run("exec", container, "cat", "/proc/1/status"))[1])
    print(f"  a container of {SMALL_MEMORY_MIB} MiB: the node plans for {limit_bytes >> 20} MiB, and had at most {peak_kib >> 10} MiB")


def check_three_nodes(engine):
    """The commands of "Three nodes" in artifacts.md."""
    published = (f"--publish=127.0.0.1:{port}:{port}" for port in [8090, 9092, 9192, 9292])
    timeouts = [f"--env={name}={value}" for name, value in RAFT_TIMEOUTS.items()]
    engine.run("run", "--detach", "--name=duolog", *published, *timeouts, IMAGE, "dev")

    def duolog(line):
        return engine.run("exec", "duolog", "duolog", *line.split(), timeout=1800)

    wait_while(lambda: failure(engine.attempt("exec", "duolog", "duolog", "dev", "status")))
    expect("cluster is open" in engine.run("logs", "duolog"), "the log does not say that the cluster is open")
    duolog(f"topic create {TOPIC} --durability sync/async")
    first_record(9092)
    expect_console(8090)
    status = fetch("localhost", 8090, None, "/api/v1/topics", headers={"Host": "other.example"})[0]
    expect(status == 403, f"a page of another site could use the API through its own DNS name: status {status}")
    duolog("dev kill 1")
    expect_records(9092, [b"first"])
    duolog("dev restart 1")
    duolog("chaos --target --commands dev --duration 20s --yes --report /tmp/chaos.html")
    expect("<svg" in engine.run("exec", "duolog", "cat", "/tmp/chaos.html"), "the report has no plot")
    engine.run("stop", "duolog")
    expect(engine.run("inspect", "--format={{.State.ExitCode}}", "duolog").strip() == "0", "the cluster did not stop cleanly")
    print("  `dev`: three nodes behind published ports, a durability, a killed node, and chaos")

    engine.run("run", "--rm", *timeouts, IMAGE, "chaos", "--duration=20s", "--faults=kill,power", timeout=1800)
    print("  `chaos`: a temporary cluster, with kills and a simulated power loss")


def example_environment(engine):
    # Ryuk, which removes forgotten containers, is an image of Docker Hub.
    switches = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
    # Testcontainers would guess another address if the check itself ran in a container.
    address = {"TESTCONTAINERS_HOST_OVERRIDE": "localhost", "TESTCONTAINERS_CONNECTION_MODE": "docker_host"}
    return engine.environment | switches | address | {"DUOLOG_IMAGE": IMAGE}


def check_python(engine, directory):
    project, python = shutil.copytree(EXAMPLES / "python", directory / "python"), CACHE / "testcontainers/bin/python"
    if not python.with_name("pip").exists():
        run(sys.executable, "-m", "venv", python.parent.parent)
    online(python, "-m", "pip", "install", "--no-compile", "--requirement", project / "requirements.txt")
    output = run(python, "-m", "pytest", "--quiet", cwd=project, env=example_environment(engine), timeout=600)
    print(f"  {output.splitlines()[-1]}")


def check_java(engine, directory):
    expect(shutil.which("mvn"), "Maven is missing: install it, and a JDK of version 25 or newer")
    project = shutil.copytree(EXAMPLES / "java", directory / "java")
    # Maven downloads JUnit's launcher only for a test run. No test has this tag.
    online("mvn", "--batch-mode", "test", "-Dgroups=download", cwd=project)
    options = ["--batch-mode", "--offline", "-DfailIfNoTests", f"-DargLine=-Duser.home={directory}"]
    output = run("mvn", *options, "test", cwd=project, env=example_environment(engine), timeout=900)
    print("  " + re.findall(r"Tests run: .*Skipped: \d+", output)[-1])

"""The parts kafka-cases and rocketmq-cases.

A case is a program that takes the broker's address and exits with 0 if the broker behaves as the real one. Its output goes to CASE.log.
"""
import subprocess
from pathlib import Path

from harness import ROOT, brokers, install, options
from harness.results import Failure, run_tests

LIMIT_S = 400


def start_for_kafka_clients():
    """The broker applies retention every 2 s and keeps committed offsets for a minute. Session time-outs may be 100 ms to an hour."""
    if options.peer:
        return brokers.kafka("log.retention.check.interval.ms=2000", "log.initial.task.delay.ms=1000", "offsets.retention.minutes=1",
                             "offsets.retention.check.interval.ms=3000", "group.min.session.timeout.ms=100",
                             "group.max.session.timeout.ms=3600000")
    return brokers.Duolog(broker_retention_check_interval_ms=2000, broker_offsets_retention_ms=60_000,
                          broker_offsets_retention_check_interval_ms=3000, broker_group_min_session_timeout_ms=100,
                          broker_group_max_session_timeout_ms=3_600_000)


def command_of(case):
    return install.python(case) if case.suffix == ".py" else install.go(case.relative_to(ROOT), *case.parent.glob("common.go"))


def run(name):
    log = Path(f"{name}.log")
    with log.open("w") as output:
        status = subprocess.call([*commands[name], broker.nodes[0][protocol]], stdout=output, stderr=output, timeout=LIMIT_S)
    if status != 0:
        lines = log.read_text(errors="replace").splitlines()
        reasons = [line for line in lines if line.startswith("WRONG")] or lines[-1:]
        raise Failure(f"exit code {status}; " + "; ".join(reasons))


protocol = options.part.removesuffix("-cases")
files = sorted((ROOT / "cases" / protocol).iterdir())
commands = {file.stem: command_of(file) for file in files if file.suffix in (".py", ".go") and file.stem != "common"}
broker = start_for_kafka_clients() if protocol == "kafka" else brokers.for_rocketmq_clients()
run_tests(commands, run, threads=4)

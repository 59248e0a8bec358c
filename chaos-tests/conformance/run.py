#!/usr/bin/env python3
"""Tests Duolog, or the real brokers, with real clients. See docs/internals/testing.md.

Exit codes: 0 if all results are as expected, 1 if any is not, 2 if the tests could not start.
"""
import argparse
import json
import multiprocessing
import os
import runpy
import shutil
import signal
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from subprocess import CalledProcessError
from typing import NamedTuple

from harness import ROOT, brokers, install, options, results


class Part(NamedTuple):
    """`script` installs its clients, starts its brokers and records its results. `programs` must be on the PATH."""

    script: str
    programs: tuple = ()
    needs_duolog: bool = False


JAVA, NODE = ("javac", "mvn"), ("node", "npm")
PARTS = {
    "differential": Part("differential/main.py", JAVA, needs_duolog=True),
    "cluster-differential": Part("cluster/driver.py", JAVA, needs_duolog=True),
    "kafka-cases": Part("cases/driver.py", ("go",)),
    "kafka-python": Part("suites/driver.py"),
    "kafkajs": Part("suites/driver.py", NODE),
    "kafka-tools": Part("suites/driver.py", (*JAVA, "kcat")),
    "kafka-clients": Part("clients/kafka/driver.py", (*JAVA, *NODE, "go", "kcat")),
    "exactly-once": Part("exactly-once/driver.py", (*JAVA, "go")),
    "share-clients": Part("share/driver.py", (*JAVA, "go")),
    "check-back": Part("check-back/driver.py", (*JAVA, "micromamba"), needs_duolog=True),
    "follower-fetching": Part("followers/driver.py", (*JAVA, "go"), needs_duolog=True),
    "stateful": Part("stateful/driver.py", JAVA),
    "link": Part("link/driver.py", (*JAVA, *NODE, "go", "kcat", "openssl"), needs_duolog=True),
    "ecosystem": Part("ecosystem/driver.py", (*JAVA, "go"), needs_duolog=True),
    "security": Part("security/driver.py", (*JAVA, *NODE, "go", "openssl")),
    "security-differential": Part("security/lockstep.py", (*JAVA, "openssl"), needs_duolog=True),
    "rocketmq-cases": Part("cases/driver.py", ("go",)),
    "rocketmq-java": Part("suites/driver.py", JAVA),
    "rocketmq-lite": Part("suites/driver.py", JAVA),
    "rocketmq-python": Part("suites/driver.py"),
    "rocketmq-clients": Part("clients/rocketmq/driver.py", (*JAVA, *NODE, "go", "kcat", "cargo")),
    "rocketmq-probe": Part("clients/rocketmq/driver.py", JAVA, needs_duolog=True),
    "rocketmq-classic": Part("suites/driver.py", JAVA),
    "rocketmq-classic-4": Part("suites/driver.py", JAVA),
    "rocketmq-classic-binary": Part("suites/driver.py", JAVA),
    "rocketmq-classic-vip": Part("suites/driver.py", JAVA),
    "rocketmq-classic-clients": Part("clients/rocketmq-classic/driver.py", (*JAVA, "go", "kcat"), needs_duolog=True),
    "rocketmq-restart": Part("restart/driver.py", JAVA, needs_duolog=True),
    "rocketmq-split": Part("restart/split.py", JAVA, needs_duolog=True),
    "ipv6": Part("restart/ipv6.py", JAVA, needs_duolog=True),
    "rocketmq-migration": Part("suites/driver.py", JAVA, needs_duolog=True),
    "rocketmq-applications": Part("applications/driver.py", JAVA),
    "rocketmq-cpp": Part("suites/driver.py"),
    "mqadmin": Part("suites/driver.py", JAVA),
    "mqadmin-4": Part("suites/driver.py", JAVA),
    "rocketmq-monitoring": Part("suites/driver.py", JAVA),
    "exchange": Part("suites/driver.py", JAVA),
    "bucket": Part("bucket/driver.py", JAVA, needs_duolog=True),
    "docs": Part("docs/driver.py", (*JAVA, "micromamba", "kcat", "curl", "jq", "openssl", "git"), needs_duolog=True),
    "disk": Part("disk/driver.py", needs_duolog=True),
}
# It does not apply if an option sets the length of the part.
PART_LIMIT_S = 3600


def positive(text):
    if (number := int(text)) < 1:
        raise ValueError(text)
    return number


def new_parser():
    parser = argparse.ArgumentParser("cargo xtask conformance", description=__doc__, epilog="parts: " + ", ".join(PARTS), allow_abbrev=False)
    parser.add_argument("selections", nargs="*", metavar="PART[/TEST]", help="default: all parts")
    parser.add_argument("--list", action="store_true", help="print the parts and the programs that they need as JSON, and run nothing")
    target = parser.add_mutually_exclusive_group()
    target.add_argument("--binary", type=os.path.abspath, help="the Duolog binary; xtask builds one by default")
    target.add_argument("--peer", action="store_true", help="test Apache Kafka and Apache RocketMQ instead of Duolog")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="Duolog's nodes, in parts that allow both sizes; default 1")
    parser.add_argument("--port-base", type=positive, default=17000, help="the brokers use this port and the next 500; default 17000")
    parser.add_argument("--kafka", metavar="HOST:PORT", help="a running Kafka; default: start one")
    parser.add_argument("--rocketmq", metavar="HOST:PORT", help="the gRPC endpoint of a running RocketMQ; default: start one")
    parser.add_argument("--name-server", metavar="HOST:PORT", help="the name server of that RocketMQ")
    parser.add_argument("--seed", type=int, help="differential: the first seed; default 1")
    parser.add_argument("--seeds", type=positive, help="differential: the number of seeds; default 1 with --seed, otherwise 20")
    parser.add_argument("--trace", action="store_true", help="differential: print every request and response")
    parser.add_argument("--duration", type=positive, metavar="SECONDS", help="the length of the load in *-clients, check-back and disk/steady_load")
    return parser


def option_errors():
    if sys.version_info < (3, 14):
        yield "Python 3.14 or newer is required"
    if not options.peer and not shutil.which(options.binary or ""):
        yield "--binary must name a duolog binary"
    if bool(options.rocketmq) != bool(options.name_server):
        yield "--rocketmq and --name-server require each other"
    for name in (selection.partition("/")[0] for selection in options.selections):
        if name not in PARTS:
            yield f"there is no part {name}; the parts are {', '.join(PARTS)}"
        elif options.peer and PARTS[name].needs_duolog:
            yield f"the part {name} needs Duolog, so it does not run with --peer"
        elif missing := [program for program in PARTS[name].programs + JAVA * options.peer if not shutil.which(program)]:
            yield f"the part {name} needs `{missing[0]}` on the PATH"


def run_script(script):
    """The main function of a part's process. Its standard error goes to the file `log`."""
    os.setsid()
    os.chdir(options.directory)
    os.dup2(os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND), sys.stderr.fileno())
    # Other parts also use the raw Kafka client of the differential test.
    sys.path[:0] = [str(script.parent), str(ROOT / "differential")]
    with results.recording_failure("(all)"), brokers.running:
        runpy.run_path(str(script), run_name="__main__")


def kill_session(leader):
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(ProcessLookupError):
            if os.getsid(int(entry.name)) == leader:
                os.kill(int(entry.name), signal.SIGKILL)


def run_part(selection):
    """Runs a part in its own directory and session, and kills what it leaves behind. Returns whether its results are as expected."""
    options.part, _, test = selection.partition("/")
    options.test, options.directory = test or None, Path(tempfile.mkdtemp(prefix=f"duolog-{options.part}-"))
    print(f"== {selection}, in {options.directory}")
    started_at = time.monotonic()
    process = multiprocessing.get_context("fork").Process(target=run_script, args=[ROOT / PARTS[options.part].script])
    process.start()
    try:
        process.join(None if options.seeds or options.duration else PART_LIMIT_S)
        exit_code = process.exitcode
    finally:
        kill_session(process.pid)
        brokers.stop_peers()
    if is_expected := results.report(exit_code, time.monotonic() - started_at):
        shutil.rmtree(options.directory)
    else:
        print(f"the logs and the data are in {options.directory}")
    return is_expected


def main():
    parser = new_parser()
    parser.parse_intermixed_args(namespace=options)
    if options.list:
        print(json.dumps([{"name": name, "programs": part.programs} for name, part in PARTS.items()]))
        return 0
    options.selections = options.selections or [name for name, part in PARTS.items() if not (options.peer and part.needs_duolog)]
    for error in option_errors():
        parser.error(error)
    # The user's saved profiles do not apply to `duolog` commands.
    os.environ.update(PYTHONPATH=str(ROOT), PYTHONDONTWRITEBYTECODE="1", DUOLOG_CLIENT_PROFILE="none")
    try:
        environment = install.python_environment()
    except CalledProcessError as error:
        parser.exit(2, f"cannot install the Python clients: {error}\n")
    if Path(sys.prefix) != environment:
        os.execv(environment / "bin/python", [environment / "bin/python", *sys.argv])
    sys.stdout.reconfigure(line_buffering=True)
    for interruption in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(interruption, lambda number, _: sys.exit(128 + number))
    unexpected = [selection for selection in options.selections if not run_part(selection)]
    print(f"unexpected results in {', '.join(unexpected)}" if unexpected else "every result is as expected")
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())

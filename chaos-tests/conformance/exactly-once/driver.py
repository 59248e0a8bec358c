"""Runs the exactly-once applications concurrently: driver.py BOOTSTRAP JAVA_CLASS_PATH FRANZ_LOOP [TEST].

An application takes BOOTSTRAP INPUT OUTPUT GROUP TRANSACTIONAL_ID. It copies each record in upper case, and prints a line for each
event: "committed", "aborted", "stalled" or "fenced". In an open transaction, it checks its directory for these control files:

    abort   remove the file and abort
    stall   do nothing while the file exists, then try to commit
    stop    leave the group and exit (only the Java loop, between transactions)
"""
import signal
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from confluent_kafka import ConsumerGroupType
from confluent_kafka.admin import AdminClient

from pipeline import Failure, Pipeline, flaws

bootstrap, class_path, franz_loop, *only = sys.argv[1:]
JAVA = ["java", "-Xmx192m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path]


class Application:
    """An application process. Its directory has its events in `out` and its log in `log`."""

    def __init__(self, command, directory):
        self.directory, self.may_exit = directory, False
        directory.mkdir(parents=True)
        with (directory / "out").open("w") as out, (directory / "log").open("w") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdout=out, stderr=log)

    def events(self):
        return (self.directory / "out").read_text().split()

    def order(self, name):
        (self.directory / name).touch()

    def has_taken(self, name):
        return not (self.directory / name).exists()

    def kill(self):
        self.may_exit = True
        self.process.kill()
        self.process.wait()


class Test:
    def __init__(self, name):
        self.name, self.applications, self.started = name, [], time.monotonic()
        self.pipeline = Pipeline(bootstrap, name, self.watch)

    def watch(self):
        for application in self.applications:
            if not application.may_exit and application.process.poll() is not None:
                raise Failure(f"the application in {application.directory} has exited; its last events: {application.events()[-3:]}")

    def log(self, step):
        print(f"{time.monotonic() - self.started:5.1f} s {self.name}: {step}", file=sys.stderr, flush=True)

    def start(self, command, instance=0):
        pipeline = self.pipeline
        arguments = [bootstrap, pipeline.input, pipeline.output, pipeline.group, f"{pipeline.group}-{instance}"]
        self.applications.append(Application(command + arguments, Path(self.name, str(len(self.applications)))))
        return self.applications[-1]

    def await_event(self, application, event, after=0):
        self.pipeline.wait_until(f'"{event}" in {application.directory}', lambda: event in application.events()[after:])

    def await_delivery(self, when):
        self.pipeline.await_delivery(when)
        self.log(f"all is delivered {when}")

    def abort(self, application):
        before = len(application.events())
        application.order("abort")
        self.pipeline.wait_until(f"the abort in {application.directory}", lambda: application.has_taken("abort"))
        self.await_event(application, "aborted", before)
        self.await_delivery("after an abort")

    def stall(self, application):
        application.order("stall")
        self.await_event(application, "stalled")


def survive_faults(command, test):
    """Runs three processes in sequence. The first is killed in a transaction. The second is paused in one, and resumes too late."""
    first = test.start(command)
    test.await_delivery("after the start")
    test.abort(first)
    test.stall(first)
    first.kill()

    second = test.start(command)
    test.await_delivery("after kill -9")
    test.abort(second)
    test.stall(second)
    second.process.send_signal(signal.SIGSTOP)

    third = test.start(command)
    test.await_delivery("beside a stalled predecessor")
    before, second.may_exit = len(second.events()), True
    (second.directory / "stall").unlink()
    second.process.send_signal(signal.SIGCONT)
    test.pipeline.wait_until("the stalled process", lambda: second.events()[before:] or second.process.poll() is not None)
    if (events := second.events()[before:])[:1] != ["fenced"]:
        raise Failure(f"the stalled process in {second.directory} was not fenced; its events: {events}")
    second.kill()
    test.abort(third)

    test.pipeline.finish()
    if not any("duplicated" in flaw for flaw in flaws(test.pipeline.read_output("read_uncommitted"), test.pipeline.sent)):
        raise Failure("the check finds no duplicate with read_uncommitted, so no aborted record was in the log")


def migrate(test):
    """Restarts the three members of a classic group one by one with the protocol of KIP-848."""
    pipeline, described = test.pipeline, []

    def await_group(kind, when):
        def is_of_kind():
            # A long-lived librdkafka admin client may keep querying the previous coordinator.
            admin = AdminClient(pipeline.config)
            group = admin.describe_consumer_groups([pipeline.group], request_timeout=10)[pipeline.group].result()
            if (seen := f"a {group.type.name} group of {len(group.members)} members") not in described[-1:]:
                described.append(seen)
                test.log(seen)
            return group.type == kind and len(group.members) == len(members)

        pipeline.wait_until(f"a {kind.name} group of all members {when}", is_of_kind)
        for member in members:
            test.await_event(member, "committed", len(member.events()))
        test.await_delivery(when)

    members = [test.start(JAVA + ["Loop", "classic"], instance) for instance in range(3)]
    await_group(ConsumerGroupType.CLASSIC, "after the start")
    for instance, old in enumerate(members):
        old.may_exit = True
        old.order("stop")
        pipeline.wait_until(f"the exit in {old.directory}", lambda: old.process.poll() is not None)
        if not old.has_taken("stop") or old.process.returncode != 0:
            raise Failure(f"the application in {old.directory} has failed")
        members[instance] = test.start(JAVA + ["Loop", "consumer"], instance)
        await_group(ConsumerGroupType.CONSUMER, f"after the restart of member {instance}")
    pipeline.finish()


TESTS = {
    "java": partial(survive_faults, JAVA + ["Loop", "classic"]),
    "java_kip848": partial(survive_faults, JAVA + ["Loop", "consumer"]),
    "librdkafka": partial(survive_faults, [sys.executable, str(Path(__file__).with_name("librdkafka_loop.py"))]),
    "franz_go": partial(survive_faults, [franz_loop]),
    "streams": partial(survive_faults, JAVA + ["Streams"]),
    "migration_to_kip848": migrate,
}


def run(name):
    test = Test(name)
    try:
        with test.pipeline:
            TESTS[name](test)
        test.log(f"{test.pipeline.sent} records were delivered exactly once")
        return f"PASS {name}"
    except Exception as error:  # The other tests continue.
        traceback.print_exc()
        return f"FAIL {name}\n# {error}"
    finally:
        for application in test.applications:
            application.kill()


with ThreadPoolExecutor(len(TESTS)) as pool:
    for result in pool.map(run, [name for name in TESTS if not only or name in only]):
        print(result, flush=True)

"""The part exactly-once: all applications run concurrently, while nodes are killed.

An application takes BOOTSTRAP INPUT OUTPUT GROUP TRANSACTIONAL_ID. It copies each record in upper case, and prints a line for each
event: "committed", "aborted", "stalled" or "fenced". In an open transaction, it checks its directory for these control files:

    abort   remove the file and abort
    stall   do nothing while the file exists, then try to commit
    stop    leave the group and exit (only the Java loop, between transactions)
"""
import signal
from functools import partial

from confluent_kafka import ConsumerGroupType
from confluent_kafka.admin import AdminClient

from harness import brokers, install, options
from harness.results import Failure, run_tests
from pipeline import Pipeline, flaws

JAVA = install.java("clients", "exactly-once/java/*.java", heap_mib=192)


class Test(Pipeline):
    def start_application(self, command, instance=0):
        arguments = [self.client.bootstrap, self.input, self.output, self.group, f"{self.group}-{instance}"]
        return self.start(f"application-{len(self.processes)}", *command, *arguments)

    def abort(self, application):
        before, control_file = len(application.events("aborted")), application.directory / "abort"
        control_file.touch()
        self.wait_until(f"the abort in {application.directory}", lambda: not control_file.exists() and application.events("aborted")[before:])
        self.await_delivery("after an abort")

    def stall(self, application):
        (application.directory / "stall").touch()
        self.await_event("stalled", [application])


def survive_faults(command, test):
    """Runs three processes in sequence. The first is killed in a transaction. The second is paused in one, and resumes too late."""
    first = test.start_application(command)
    test.await_delivery("after the start")
    test.abort(first)
    test.stall(first)
    first.kill()

    second = test.start_application(command)
    test.await_delivery("after kill -9")
    test.abort(second)
    test.stall(second)
    second.send_signal(signal.SIGSTOP)

    third = test.start_application(command)
    test.await_delivery("beside a stalled predecessor")
    before, second.may_exit = len(second.lines()), True
    (second.directory / "stall").unlink()
    second.send_signal(signal.SIGCONT)
    test.wait_until("the stalled process", lambda: second.lines()[before:] or second.has_exited())
    if (events := second.lines()[before:])[:1] != [["fenced"]]:
        raise Failure(f"the stalled process in {second.directory} was not fenced; its events: {events}")
    second.kill()
    test.abort(third)

    test.finish()
    if not any("duplicated" in flaw for flaw in flaws(test.read_output("read_uncommitted"), test.sent)):
        raise Failure("the check finds no duplicate with read_uncommitted, so no aborted record was in the log")


def migrate(test):
    """Restarts the three members of a classic group one by one with the protocol of KIP-848."""
    described = []

    def await_group(kind, when):
        def is_of_kind():
            # A long-lived librdkafka admin client may keep querying the previous coordinator.
            admin = AdminClient(test.client.config)
            group = admin.describe_consumer_groups([test.group], request_timeout=10)[test.group].result()
            if (seen := f"a {group.type.name} group of {len(group.members)} members") not in described[-1:]:
                described.append(seen)
                test.log(seen)
            return group.type == kind and len(group.members) == len(members)

        test.wait_until(f"a {kind.name} group of all members {when}", is_of_kind)
        for member in members:
            before = len(member.events("committed"))
            test.wait_until(f"a commit in {member.directory}", lambda: member.events("committed")[before:])
        test.await_delivery(when)

    members = [test.start_application(JAVA + ["Loop", "classic"], instance) for instance in range(3)]
    await_group(ConsumerGroupType.CLASSIC, "after the start")
    for instance, old in enumerate(members):
        old.may_exit = True
        (old.directory / "stop").touch()
        test.await_success(old)
        if (old.directory / "stop").exists():
            raise Failure(f"the application in {old.directory} exited before it was told to")
        members[instance] = test.start_application(JAVA + ["Loop", "consumer"], instance)
        await_group(ConsumerGroupType.CONSUMER, f"after the restart of member {instance}")
    test.finish()


TESTS = {
    "java": partial(survive_faults, JAVA + ["Loop", "classic"]),
    "java_kip848": partial(survive_faults, JAVA + ["Loop", "consumer"]),
    "librdkafka": partial(survive_faults, install.python("exactly-once/librdkafka_loop.py")),
    "franz_go": partial(survive_faults, install.go("exactly-once/franz_loop.go")),
    "streams": partial(survive_faults, JAVA + ["Streams"]),
    "migration_to_kip848": migrate,
}


def run(name):
    with Test(name, broker.bootstrap) as test:
        TESTS[name](test)
        test.log(f"{test.sent} records were delivered exactly once")


if options.peer:
    broker = brokers.kafka("group.consumer.min.session.timeout.ms=6000", "group.consumer.min.heartbeat.interval.ms=1000")
else:
    broker = brokers.Duolog(3)
with broker.killing_nodes():
    run_tests(TESTS, run, threads=len(TESTS))

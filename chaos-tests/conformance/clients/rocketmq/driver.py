"""The parts rocketmq-clients and rocketmq-probe, which run the programs of README.md. See ../README.md."""
import re
import time

from clients.checker import Consumer, Delivery, History, Message, kafka_deliveries, kafka_messages, settle
from harness import ROOT, brokers, install, options, provision
from harness.results import run_tests
from harness.scenario import Scenario

RATE, DURATION_S = 20, options.duration or 30
COUNT = RATE * DURATION_S
START_LIMIT_S, PROBE_LIMIT_S = 90, 400
# The time until a restarted node leads its share of the partitions again.
REBALANCE_S = 10
DUPLICATES_MAX_PERCENT = 25
MIXED = ("normal", "delay", "transaction")
TYPES = (*MIXED, "fifo")
RECEIVERS = {"push": MIXED, "push-fifo": ("fifo",), "simple": MIXED, "simple-fifo": ("fifo",)}
PROBE_GROUPS = "fields fifo delay tags sql ack late change short long priority receive-short receive-many attempts".split()
KCAT = ["bash", ROOT / "clients/kafka/kcat.sh"]
CLIENTS = {
    "java": lambda: [*install.java("clients", "clients/rocketmq/java/*.java"), "Client"],
    "go": lambda: install.go("clients/rocketmq/go"),
    "python": lambda: install.python("clients/rocketmq/python/client.py"),
    "node": lambda: install.node("clients/rocketmq/node/client.js"),
    "rust": lambda: install.rust("clients/rocketmq/rust"),
}


class Programs(Scenario):
    """The programs of one client on one broker. Their topics and groups begin with `prefix`."""

    def __init__(self, name, client, broker):
        super().__init__(name)
        self.command, self.broker, self.prefix = CLIENTS[client](), broker, f"clients-{client}"
        # The other libraries do not start with several addresses.
        self.endpoints = ";".join(node["rocketmq"] for node in (broker.nodes if client == "java" else broker.nodes[:1]))

    def create(self, types, groups):
        """Duolog creates the groups on first use."""
        topics = [f"topic {self.prefix}-{type} {type.upper()} 4" for type in types]
        if isinstance(self.broker, brokers.Duolog):
            provision.on_duolog(*topics)
        else:
            provision.on_rocketmq(*topics, *(f"group {self.prefix}-{group}" + " fifo" * group.endswith("fifo") for group in groups))

    def start_client(self, role, subcommand, *arguments):
        """The libraries write logs below the home directory."""
        return self.start(role, "env", f"HOME={self.directory / role}", *self.command, subcommand, "--endpoints", self.endpoints, *arguments)

    def start_sender(self, role, type, count):
        return self.start_client(role, "send", "--topic", f"{self.prefix}-{type}", "--type", type, "--count", count, "--rate", RATE)

    def start_receiver(self, role):
        topics = ",".join(f"{self.prefix}-{type}" for type in RECEIVERS[role])
        return self.start_client(role, "receive", "--topic", topics, "--kind", role.removesuffix("-fifo"), "--group", f"{self.prefix}-{role}")

    def start_kcat_reader(self, type):
        return self.start(f"kcat-{type}", *KCAT, "consume", self.broker.bootstrap, f"{self.prefix}-{type}", f"{self.prefix}-kcat-{type}")

    def start_kcat_producer(self):
        return self.start("kcat", *KCAT, "produce", self.broker.bootstrap, f"{self.prefix}-normal", COUNT, RATE, may_exit=True)


def messages_of(sender, checked):
    messages = {}
    for id, time_ms, _, detail in sender.events("sent"):
        type, number = id.split("-")
        messages.setdefault(id, Message(
            int(number), int(time_ms), order_key=detail if type == "fifo" else None, due_at_ms=int(detail) if type == "delay" else None,
            is_rolled_back=detail.endswith("rollback"), awaits_check=detail.startswith("check-") and id not in checked))
    return messages


def consumer_of(role, receiver, messages):
    deliveries, acked, unsure = [], set(), set()
    for line in receiver.lines():
        match line:
            case ["received", *fields]:
                id, time_ms, _, attempt = fields
                deliveries.append(Delivery(id, int(time_ms), follows_ack=id in acked and int(attempt) > 1))
            case ["acked", id, *_]:
                acked.add(id)
            case ["unsure", id, *_]:
                unsure.add(id)
    return Consumer(messages, deliveries, acked | unsure if role.startswith("simple") else None)


def run_load(client):
    def read_history():
        checked = {id for process in programs.processes for id, _, _, source in process.events("decided") if source == "check"}
        topics = {type: messages_of(sender, checked) for type, sender in senders.items()}
        producers = {f"send-{type}": messages for type, messages in topics.items()}
        if kcat:
            producers["kcat"] = kafka_messages(kcat)
            topics["normal"] = topics["normal"] | producers["kcat"]
        consumers = {f"kcat-{type}": Consumer(topics[type], kafka_deliveries(reader)) for type, reader in readers.items()}
        for role, receiver in receivers.items():
            consumers[role] = consumer_of(role, receiver, {id: message for type in RECEIVERS[role] for id, message in topics[type].items()})
        return History(COUNT, producers, consumers, DUPLICATES_MAX_PERCENT)

    with Programs(client, client, broker) as programs:
        programs.create(TYPES, RECEIVERS)
        # The Rust library has no push consumer.
        receivers = {role: programs.start_receiver(role) for role in RECEIVERS if client != "rust" or role.startswith("simple")}
        readers = {} if options.peer else {type: programs.start_kcat_reader(type) for type in TYPES}
        programs.await_event("ready", receivers.values(), START_LIMIT_S)
        senders = {type: programs.start_sender(f"send-{type}", type, COUNT) for type in TYPES}
        kcat = None if options.peer else programs.start_kcat_producer()
        programs.await_event("ready", senders.values(), START_LIMIT_S)
        with broker.killing_nodes(up_s=2, down_s=3, ready_limit_s=30):
            time.sleep(DURATION_S)
        programs.await_event("end", senders.values())
        if not options.peer:
            programs.await_success(kcat)
            # The Go and Python libraries reopen a broken stream only after minutes, so a new producer receives the transaction checks.
            time.sleep(REBALANCE_S)
            programs.start_sender("checker", "transaction", 0)
        settle(programs, read_history).check(client, RATE)


def probe(client, side, broker):
    """Returns the outcome of each call."""
    with Programs(f"{client}-{side}", client, broker) as programs:
        programs.create((*TYPES, "priority"), PROBE_GROUPS)
        process = programs.start_client("probe", "probe", "--topic", programs.prefix)
        process.may_exit = True
        programs.await_event("end", [process], PROBE_LIMIT_S)
        return dict(re.findall(r"^probe (.*) => (.*)", (process.directory / "out").read_text(), re.M))


def print_differences(client):
    real, ours = probe(client, "rocketmq", rocketmq), probe(client, "duolog", broker)
    for call in sorted(real | ours):
        if real.get(call) != ours.get(call):
            print(f"{client}: {call}\n    RocketMQ: {real.get(call)}\n    Duolog:   {ours.get(call)}")


broker = brokers.for_rocketmq_clients(3)
if options.part == "rocketmq-probe":
    rocketmq = brokers.rocketmq()
    run_tests(("java", "python"), print_differences, threads=2)
else:
    run_tests(CLIENTS, run_load)

"""The part kafka-clients: each client produces, and consumes in a group, while nodes are killed. See ../README.md."""
import time

from confluent_kafka import ConsumerGroupState
from confluent_kafka.admin import AdminClient

from clients.checker import Consumer, History, kafka_deliveries, kafka_messages, settle
from harness import KAFKA_SH, ROOT, brokers, install, options
from harness.kafka_client import REQUEST_LIMIT_S, KafkaClient
from harness.results import run_tests
from harness.scenario import Scenario

RATE, DURATION_S = 200, options.duration or 30
COUNT = RATE * DURATION_S
# The timeouts of the clients are up to two minutes.
SETTLE_LIMIT_S = 150
DUPLICATES_MAX_PERCENT = 40
IDEMPOTENT_BY_DEFAULT = ("console", "franz_go", "java")
CLIENTS = {
    "console": lambda: tool_script("console.sh"),
    "verifiable": lambda: tool_script("verifiable.sh"),
    "kcat": lambda: ["bash", ROOT / "clients/kafka/kcat.sh"],
    "confluent_kafka": lambda: install.python("clients/kafka/confluent_client.py"),
    "aiokafka": lambda: install.python("clients/kafka/aiokafka_client.py"),
    "franz_go": lambda: install.go("clients/kafka/franz_client.go"),
    "kafkajs": lambda: install.node("clients/kafka/kafkajs_client.js"),
    "java": lambda: [*install.java("clients", "clients/kafka/*.java"), "Client"],
}


def tool_script(name):
    install.peer(KAFKA_SH)
    return ["env", f"KAFKA_SH={KAFKA_SH}", "bash", ROOT / "clients/kafka" / name]


def run(name):
    command, topic, group = CLIENTS[name](), f"clients-{name}", f"clients-{name}-group"

    def start_member(number):
        return scenario.start(f"member-{number}", *command, "consume", broker.bootstrap, topic, group)

    def has_both_members():
        # A long-lived librdkafka admin client may keep querying the previous coordinator.
        admin = AdminClient(client.config)
        described = admin.describe_consumer_groups([group], request_timeout=REQUEST_LIMIT_S)[group].result()
        return described.state == ConsumerGroupState.STABLE and len(described.members) == 2

    def read_history():
        messages = kafka_messages(producer)
        members = Consumer(messages, kafka_deliveries(first) + kafka_deliveries(second))
        return History(COUNT, {"producer": messages}, {"group": members}, DUPLICATES_MAX_PERCENT, name in IDEMPOTENT_BY_DEFAULT)

    with Scenario(name, SETTLE_LIMIT_S) as scenario:
        client = KafkaClient(scenario, broker.bootstrap)
        client.create(topic, 4)
        first, second = start_member(1), start_member(2)
        scenario.wait_until("a stable group", has_both_members)
        producer = scenario.start("producer", *command, "produce", broker.bootstrap, topic, COUNT, RATE, may_exit=True)
        with broker.killing_nodes(up_s=3, down_s=1, ready_limit_s=30):
            time.sleep(DURATION_S / 2)
            scenario.stop([second])
            second = start_member(2)
            time.sleep(DURATION_S / 2)
        scenario.await_success(producer)
        settle(scenario, read_history).check(name, RATE)
        assert kafka_deliveries(first) and kafka_deliveries(second), "a member read nothing"


broker = brokers.kafka() if options.peer else brokers.Duolog(3)
run_tests(CLIENTS, run)

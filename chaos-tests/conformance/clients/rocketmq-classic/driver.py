"""The part rocketmq-classic-clients, which runs the applications of README.md while nodes are killed. See ../README.md."""
import json
import subprocess
import time

from clients.checker import Consumer, Delivery, History, Message, settle
from harness import ROOT, brokers, install, options
from harness.results import run_tests
from harness.scenario import Scenario

# The clients refresh their routes and send heartbeats every 30 s.
RATE, DURATION_S = 10, options.duration or 70
COUNT = RATE * DURATION_S
START_LIMIT_S, DELAY_MS = 60, 5000
TYPES = {"spring": ("normal", "orderly", "delay", "transaction"), "go": ("normal", "batch", "orderly", "transaction", "retry", "compressed")}


def start_spring(scenario, name_servers):
    scenario.start("spring", *install.java("spring", "clients/rocketmq-classic/spring/*.java"), "duolog.Application",
                   f"--rocketmq.name-server={name_servers}", "--rocketmq.producer.group=spring-producer", f"--count={COUNT}", f"--rate={RATE}")


def start_go(scenario, name_servers):
    command = ["env", "HOME=.", *install.go("clients/rocketmq-classic/go")]
    for type in (*TYPES["go"], "kafka"):
        scenario.start(f"receive-{type}", *command, "receive", name_servers, type)
    scenario.await_event("ready", scenario.processes, START_LIMIT_S)
    for type in TYPES["go"]:
        scenario.start(f"send-{type}", *command, "send", name_servers, type, COUNT, RATE)


def events(scenario, name):
    return [words for process in scenario.processes for words in process.events(name)]


def read_history(scenario):
    """A message's id is "BODY KEY TAG". Its body begins with its type."""
    topics = {type: {} for type in TYPES[scenario.name]}
    topics["kafka"] = {f"kafka-{number} key-{number} tag": Message(number) for number in range(COUNT)}
    checked = {body for body, in events(scenario, "checked")}
    for body, key, tag, time_ms, first_attempt_ms in events(scenario, "sent"):
        type, number = body.partition("-")[0], int(body.rpartition("-")[2])
        topics[type][f"{body} {key} {tag}"] = Message(
            number, int(time_ms), order_key=key if type == "orderly" else None,
            due_at_ms=int(first_attempt_ms) + DELAY_MS if type == "delay" else None,
            is_rolled_back=type == "transaction" and number % 2 == 1,
            awaits_check=type == "transaction" and number % 4 >= 2 and body not in checked)
    deliveries = [Delivery(" ".join(id), int(time_ms)) for *id, time_ms in events(scenario, "received")]
    consumers = {f"receive-{type}": Consumer(topics[type], [one for one in deliveries if one.id.startswith(f"{type}-")]) for type in topics}
    return History(COUNT, {f"send-{type}": messages for type, messages in topics.items()}, consumers)


def read_with_kcat(bootstrap, topic):
    lines = subprocess.check_output(["kcat", "-C", "-b", bootstrap, "-t", topic, "-o", "beginning", "-e", "-q", "-J"], timeout=30)
    for record in map(json.loads, lines.decode(errors="replace").split("\n")[:-1]):
        headers = record.get("headers", [])
        yield Delivery(f"{record['payload']} {record['key']} {dict(zip(headers[::2], headers[1::2])).get('TAGS')}")


def run(name):
    """Each application has its own cluster, because both consume the topic `kafka`."""
    with brokers.running, Scenario(name) as scenario:
        duolog = brokers.Duolog(3, directory=scenario.directory)
        for topic in ("kafka", *(f"{name}-{type}" for type in TYPES[name])):
            duolog.run("topic", "create", topic, "--partitions", "6", "--durability", "sync/sync")
        (start_spring if name == "spring" else start_go)(scenario, duolog.name_servers)
        scenario.await_event("ready", scenario.processes, START_LIMIT_S)
        kcat = scenario.start("kcat", "bash", ROOT / "clients/kafka/kcat.sh", "produce-tagged", duolog.bootstrap, "kafka", COUNT, RATE, may_exit=True)
        with duolog.killing_nodes(up_s=7, down_s=4, ready_limit_s=30):
            time.sleep(DURATION_S)
        scenario.await_success(kcat)
        history = settle(scenario, lambda: read_history(scenario))
        for type in TYPES[name]:
            records = list(read_with_kcat(duolog.bootstrap, f"{name}-{type}"))
            history.consumers[f"kcat-{type}"] = Consumer(history.producers[f"send-{type}"], records)
        history.check(f"{name}, with {len(events(scenario, 'failed'))} failed sends", RATE)


run_tests(TYPES, run)

"""Scenarios with RocketMQ's gRPC client for Python: rocketmq_python.py ENDPOINT [TEST].

Each test has a topic and a consumer group of its own, both called `name`.
"""
import os
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cases" / "rocketmq"))
from common import CONFIG, NAME, bodies, message, provision, start_consumer, start_producer, started
from harness.waits import wait_until
from rocketmq import (ConsumeResult, FilterExpression, LitePushConsumer, LiteSimpleConsumer, MessageListener, PushConsumer,
                      TransactionChecker, TransactionResolution)

TESTS = {}


def test(message_type="NORMAL"):
    def register(function):
        TESTS[function.__name__] = (function, message_type)

    return register


def take(consumer, count, seconds, ack=True, invisible_s=30):
    """Receives the given number of messages, or fewer after the timeout."""
    received, deadline = [], time.time() + seconds
    while len(received) < count and time.time() < deadline:
        for one in consumer.receive(16, invisible_s) or []:
            received.append(one)
            if ack:
                consumer.ack(one)
    return received


def clients(name, expression="*", checker=None):
    return start_producer(topic=name, checker=checker), start_consumer(topic=name, group=name, expression=expression)


def expect(expected, seen):
    assert expected == seen, f"expected {expected}, seen {seen}"


def expect_error(code, action):
    try:
        action()
    except Exception as error:
        assert code in str(error), f"expected {code}, seen {error}"
    else:
        raise AssertionError(f"expected {code}, seen no error")


class Checker(TransactionChecker):
    def __init__(self, resolution):
        self.resolution, self.checks = resolution, 0

    def check(self, _half):
        self.checks += 1
        return self.resolution


class Listener(MessageListener):
    """Fails each message until its attempt `succeeding_attempt`."""

    def __init__(self, succeeding_attempt):
        self.succeeding_attempt, self.deliveries = succeeding_attempt, []

    def consume(self, received):
        self.deliveries.append((received.body.decode(), received.delivery_attempt))
        return ConsumeResult.FAILURE if received.delivery_attempt < self.succeeding_attempt else ConsumeResult.SUCCESS


def push(name, sent, succeeding_attempt):
    """Returns the deliveries to a push consumer as (body, attempt)."""
    producer, listener = start_producer(topic=name), Listener(succeeding_attempt)
    started(PushConsumer(CONFIG, name, listener, {name: FilterExpression()}))
    for body in sent:
        producer.send(message(body, topic=name))
    deadline = time.time() + 70
    while len(listener.deliveries) < len(sent) * succeeding_attempt and time.time() < deadline:
        time.sleep(0.2)
    time.sleep(2)
    return sorted(listener.deliveries)


@test("TRANSACTION")
def transaction_check_commits(name):
    checker = Checker(TransactionResolution.COMMIT)
    producer, consumer = clients(name, checker=checker)
    producer.send(message("t", topic=name), producer.begin_transaction())
    expect(["t"], bodies(take(consumer, 1, 100)))
    assert checker.checks > 0, "the message was delivered without a check"


@test("TRANSACTION")
def transaction_commit(name):
    producer, consumer = clients(name, checker=Checker(TransactionResolution.ROLLBACK))
    transaction = producer.begin_transaction()
    producer.send(message("t", topic=name), transaction)
    transaction.commit()
    expect(["t"], bodies(take(consumer, 1, 25)))


@test("TRANSACTION")
def transaction_rollback(name):
    producer, consumer = clients(name, checker=Checker(TransactionResolution.COMMIT))
    transaction = producer.begin_transaction()
    producer.send(message("t", topic=name), transaction)
    transaction.rollback()
    expect([], take(consumer, 1, 10))


@test()
def fields_round_trip(name):
    producer, consumer = clients(name)
    receipt = producer.send(message("hé中", {"color": "red"}, topic=name, tag="paid", keys="k1"))
    seen = [(one.message_id, one.body.decode(), one.tag, one.properties.get("color")) for one in take(consumer, 1, 25)]
    expect([(receipt.message_id, "hé中", "paid", "red")], seen)


@test()
def hundred_once_each(name):
    producer, consumer = clients(name)
    for number in range(100):
        producer.send(message(number, topic=name))
    expect(list(range(100)), sorted(map(int, bodies(take(consumer, 100, 60)))))


@test("FIFO")
def fifo_order(name):
    producer, consumer = clients(name)
    for number in range(15):
        for group in "ab":
            producer.send(message(number, topic=name, message_group=group))
    received = take(consumer, 30, 60)
    for group in "ab":
        expect(list(range(15)), [int(one.body) for one in received if one.message_group == group])


@test("DELAY")
def delay(name):
    producer, consumer = clients(name)
    due = int(time.time()) + 6
    producer.send(message("d", topic=name, delivery_timestamp=due))
    expect(["d"], bodies(take(consumer, 1, 40)))
    assert time.time() > due - 2, "the message came early"


@test()
def invisible_time_expires(name):
    producer, consumer = clients(name)
    receipt = producer.send(message("x", topic=name))
    expect(["x"], bodies(take(consumer, 1, 25, ack=False, invisible_s=10)))
    expect([(receipt.message_id, 2)], [(one.message_id, one.delivery_attempt) for one in take(consumer, 1, 60)])


@test()
def invisible_time_shortened(name):
    producer, consumer = clients(name)
    producer.send(message("x", topic=name))
    (first,) = take(consumer, 1, 25, ack=False, invisible_s=120)
    changed = time.time()
    consumer.change_invisible_duration(first, 10)
    expect(["x"], bodies(take(consumer, 1, 60)))
    assert time.time() > changed + 8, "the message came early"


@test()
def tag_filter(name):
    producer, consumer = clients(name, "A || B")
    for tag in "ABC" * 3:
        producer.send(message(tag, topic=name, tag=tag))
    expect(list("AAABBB"), sorted(bodies(take(consumer, 7, 20))))


@test()
def push_all(name):
    sent = sorted(map(str, range(50)))
    expect([(body, 1) for body in sent], push(name, sent, succeeding_attempt=1))


@test()
def push_retry(name):
    expect([("x", 1), ("x", 2)], push(name, ["x"], succeeding_attempt=2))


@test()
def unknown_topic_rejected(name):
    expect_error("failed to fetch topic", lambda: start_producer(topic=name).send(message("x", topic=name + "-unknown")))


@test()
def wrong_message_type_rejected(name):
    expect_error("message type", lambda: start_producer(topic=name).send(message("x", topic=name, message_group="g")))


def send_to_lite_topics(name, consumer):
    """Returns the bodies that the consumer must get. Version 5.1.2 subscribes to each character of a name, so the names have one."""
    producer = start_producer(topic=name)
    for lite_topic in "abcd":
        consumer.subscribe_lite(lite_topic)
    for lite_topic in "xyabcd":
        producer.send(message(lite_topic, topic=name, lite_topic=lite_topic))
    return list("abcd")


@test("LITE")
def lite_push_consumer(name):
    listener = Listener(1)
    sent = send_to_lite_topics(name, started(LitePushConsumer(CONFIG, name, name, listener)))
    wait_until("the messages", lambda: len(listener.deliveries) >= len(sent), 30)
    expect([(body, 1) for body in sent], sorted(listener.deliveries))


@test("LITE")
def lite_simple_consumer(name):
    consumer = started(LiteSimpleConsumer(name, CONFIG, name, 5))
    sent = send_to_lite_topics(name, consumer)
    expect(sent, sorted(received.lite_topic for received in take(consumer, len(sent), 30)))


def run(test_name):
    try:
        TESTS[test_name][0](f"{NAME}-{test_name}")
        return f"PASS {test_name}"
    except Exception as error:
        traceback.print_exc()
        return f"FAIL {test_name}\n# {error!r}"


names = [name for name in TESTS if name in (sys.argv[2:] or TESTS)]
provision(*(f"topic {NAME}-{name} {TESTS[name][1]} 4" for name in names),
          *(f"group {NAME}-{name}" + {"FIFO": " fifo", "LITE": f" lite.bind.topic={NAME}-{name}"}.get(TESTS[name][1], "") for name in names))
for result in ThreadPoolExecutor(4).map(run, names):
    print(result, flush=True)
os._exit(0)  # The clients' threads would keep the process alive.

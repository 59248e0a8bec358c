"""Scenarios with RocketMQ's C++ client, which the classic Python client wraps: rocketmq_cpp.py NAME_SERVER [TEST]."""
import os
import sys
import time
import uuid

from rocketmq.client import Message, Producer, PullConsumer, PushConsumer
from rocketmq.ffi import MessageModel

NUMBERS = list(range(24))
clients = []


def start(client):
    client.set_namesrv_addr(sys.argv[1])
    client.start()
    clients.append(client)
    return client


def send(producer, topic, number, is_ordered=False):
    message = Message(topic)
    # The client compresses a body of this size.
    message.set_body(str(number).ljust(5000 if number == 0 else 0))
    message.set_tags("odd" if number % 2 else "even")
    return producer.send_orderly(message, 0) if is_ordered else producer.send_sync(message)


def create(topic, is_ordered=False):
    """The first message creates the topic. RocketMQ's name server knows it a little later."""
    producer = start(Producer(f"{topic}-p", timeout=20000))
    for number in NUMBERS:
        send(producer, topic, number, is_ordered)
    time.sleep(3)
    return producer


def consume(topic, expression="*", **settings):
    consumer, seen = PushConsumer(f"{topic}-g", **settings), []
    consumer.set_instance_name(uuid.uuid4().hex)
    consumer.subscribe(topic, lambda message: seen.append(int(message.body)), expression)
    start(consumer)
    return seen


def expect(expected, read):
    end = time.monotonic() + 75
    while (found := read()) != expected:
        assert time.monotonic() < end, f"expected {expected}, found {found}"
        time.sleep(0.5)


def tag_filter(topic):
    create(topic)
    seen = consume(topic, "even")
    expect(NUMBERS[::2], lambda: sorted(seen))


def orderly(topic):
    create(topic, is_ordered=True)
    seen = consume(topic, orderly=True)
    expect(NUMBERS, lambda: seen)


def broadcasting(topic):
    producer = create(topic)
    first, second = (consume(topic, message_model=MessageModel.BROADCASTING) for _ in range(2))
    later = iter(range(100, 1000))

    def both_got_several():
        send(producer, topic, next(later))
        return len(set(first) & set(second)) >= 12

    expect(True, both_got_several)


def pull(topic):
    # Only one queue gets messages, because the wrapper confuses the queues of different brokers.
    create(topic, is_ordered=True)
    seen = sorted(int(message.body) for message in start(PullConsumer(f"{topic}-g")).pull(topic))
    assert seen == NUMBERS, seen


def run(test):
    try:
        test(f"cpp-{uuid.uuid4().hex[:8]}")
        return f"PASS {test.__name__}"
    except Exception as error:
        return f"FAIL {test.__name__}\n# {error!r}"


tests = [test for test in (tag_filter, orderly, broadcasting, pull) if sys.argv[2:] in ([], [test.__name__])]
for result in map(run, tests):
    print(result, flush=True)
os._exit(0)  # The clients' threads would keep the process alive.

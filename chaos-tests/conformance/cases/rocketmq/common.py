"""Helpers for the RocketMQ programs in Python. Each program takes the gRPC endpoint, and uses rocketmq-python-client."""
import os
import sys
import time
import uuid
from unittest import mock

from harness.case import check, finish
from harness.provision import provision

# The client opens a log file below the home directory when it is imported.
with mock.patch.dict(os.environ, HOME=os.getcwd()):
    from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

ENDPOINT = sys.argv[1]
# The name of the case's topic and group in this run.
NAME = "case-" + uuid.uuid4().hex[:8]
CONFIG = ClientConfiguration(ENDPOINT, Credentials(), request_timeout=10)


def started(client):
    client.startup()
    time.sleep(1)  # RocketMQ needs the client's settings before the first receive.
    return client


def start_producer(config=CONFIG, topic=NAME, checker=None):
    return started(Producer(config, [topic], checker))


def start_consumer(config=CONFIG, topic=NAME, group=NAME, expression="*"):
    return started(SimpleConsumer(config, group, {topic: FilterExpression(expression)}, 5))


def message(body, properties=None, topic=NAME, **fields):
    made = Message()
    made.topic, made.body = topic, str(body).encode()
    for name, value in fields.items():
        setattr(made, name, value)
    for name, value in (properties or {}).items():
        made.add_property(name, value)
    return made


def bodies(messages):
    return [received.body.decode() for received in messages]


def drain(consumer):
    """Receives and acknowledges until a poll stays empty. Returns the bodies."""
    found = []
    while batch := consumer.receive(32, 30):
        for received in batch:
            consumer.ack(received)
        found += bodies(batch)
    return found


def outcome(action):
    """Returns the action's result, or its error as text."""
    try:
        return action()
    except Exception as error:
        return f"error {str(error)[:150]}"

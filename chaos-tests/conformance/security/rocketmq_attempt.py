"""An attempt with RocketMQ's Python client. It takes the arguments of clients.py."""
import os
import sys
import time

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

address, _, user, secret, topic, name, _ = sys.argv[1:]


def attempt():
    config = ClientConfiguration(address, Credentials(user, secret), request_timeout=10)
    producer = Producer(config, [topic], tls_enable=True)
    producer.startup()
    message = Message()
    message.topic, message.body = topic, name.encode()
    producer.send(message)
    consumer = SimpleConsumer(config, name, {topic: FilterExpression()}, 5, tls_enable=True)
    consumer.startup()
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        for received in consumer.receive(32, 60):
            if received.body == message.body:
                consumer.ack(received)
                return "ok"
    return "timed out"


try:
    print(attempt(), flush=True)
except Exception as error:
    print(type(error).__name__, error, flush=True)
os._exit(0)  # The client's threads would keep the process alive.

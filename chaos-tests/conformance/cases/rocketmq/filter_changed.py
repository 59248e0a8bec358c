"""A redelivery passes the current filter: the subscription changes while a message of the old tag is in flight."""
import time

from common import NAME, bodies, check, drain, finish, message, provision, start_consumer, start_producer
from rocketmq import FilterExpression

provision(f"topic {NAME} NORMAL 1", f"group {NAME}")
producer, consumer = start_producer(), start_consumer(expression="old")
producer.send(message("old-1", tag="old"))
check("before the change", ["old-1"], bodies(consumer.receive(32, 10)))
consumer.subscribe(NAME, FilterExpression("new"))
for tag in ("old", "new"):
    producer.send(message(f"{tag}-2", tag=tag))
seen, deadline = [], time.time() + 40
while time.time() < deadline:
    seen += drain(consumer)
check("after the change", ["new-2"], seen)
finish()

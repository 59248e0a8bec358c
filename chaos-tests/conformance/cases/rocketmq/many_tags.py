"""A subscription may list many values: 200 tags, or 1,500 strings after IN."""
from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer
from rocketmq import FilterExpression
from rocketmq.grpc_protocol import FilterType

FILTERS = {
    "128 tags": FilterExpression("||".join(f"shop{n}" for n in range(128))),
    "200 tags": FilterExpression("||".join(f"shop{n}" for n in range(200))),
    "IN with 1,500 strings": FilterExpression("TAGS IN (%s)" % ",".join(f"'shop{n}'" for n in range(1500)), FilterType.SQL),
}

provision(f"topic {NAME} NORMAL 1", f"group {NAME}")
producer, consumer = start_producer(), start_consumer()
for what, expression in FILTERS.items():
    consumer.subscribe(NAME, expression)
    for tag in ("shop7", "other"):
        producer.send(message(tag, tag=tag))
    check(what, ["shop7"], outcome(lambda: drain(consumer)))
    consumer.subscribe(NAME, FilterExpression())
    drain(consumer)
finish()

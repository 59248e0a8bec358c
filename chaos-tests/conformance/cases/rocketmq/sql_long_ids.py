"""SQL filters compare integers above 2^53, such as snowflake ids, exactly."""
from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer
from rocketmq import FilterExpression
from rocketmq.grpc_protocol import FilterType

A, B, C = "1790000000000000001", "1790000000000000002", "1790000000000000003"
MATCHES = {
    f"tenant = {B}": [B],
    f"tenant <> {B}": [A, C],
    f"tenant > {B}": [C],
    f"tenant BETWEEN {A} AND {B}": [A, B],
}

provision(f"topic {NAME} NORMAL 1", f"group {NAME}")
producer, consumer = start_producer(), start_consumer()
for condition, expected in MATCHES.items():
    consumer.subscribe(NAME, FilterExpression(condition, FilterType.SQL))
    for tenant in (A, B, C):
        producer.send(message(tenant, {"tenant": tenant}))
    check(condition, expected, outcome(lambda: sorted(drain(consumer))))
finish()

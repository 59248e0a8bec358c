"""The time-out of a produce request bounds only the wait for other replicas. With acks=1 and acks=0 it has no effect.

Based on kafka_ex #352, no-kafka #70 and redpanda #203.
"""
from common import check, create, finish, log_end, send, pause_until

for acks in (1, 0):
    topic = create(f"timeout{acks}")
    config = {"acks": acks, "request.timeout.ms": 1, "batch.num.messages": 1, "message.timeout.ms": 20_000}
    errors = send(topic, [bytes(1000)] * 300, config)
    pause_until(lambda: log_end(topic) >= 300, 30)  # With acks=0 the broker may still be appending.
    check(f"acks={acks}: sends that failed", 0, len(errors))
    check(f"acks={acks}: records in the log", 300, log_end(topic))
finish()

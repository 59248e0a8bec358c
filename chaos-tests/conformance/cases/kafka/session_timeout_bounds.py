"""An operator can widen the session time-outs of classic groups beyond 6 s to 30 min. The driver has done so.

Based on ruby-kafka #186.
"""
from confluent_kafka import Consumer

from common import CONFIG, RUN, check, create, finish


def join(timeout_ms):
    member = Consumer(CONFIG | {"group.id": f"{RUN}-{timeout_ms}", "session.timeout.ms": timeout_ms, "heartbeat.interval.ms": 500,
                                "max.poll.interval.ms": 2_000_000})
    member.subscribe([topic])
    for _ in range(60):
        if (event := member.poll(1)) is not None:
            return event.error().name()
        if member.assignment():
            return "joined"


topic = create("sessions")
for timeout_ms, expected in (3000, "joined"), (2_000_000, "joined"), (50, "INVALID_SESSION_TIMEOUT"):
    check(f"a session time-out of {timeout_ms} ms", expected, join(timeout_ms))
finish()

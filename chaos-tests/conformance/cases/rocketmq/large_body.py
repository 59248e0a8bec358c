"""A topic with default configs accepts bodies up to the 4 MiB that the server announces to its producers."""
from common import NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer


def round_trip(size):
    producer.send(message("x" * size))
    return [len(body) for body in drain(consumer)]


provision(f"topic {NAME} NORMAL 4", f"group {NAME}")
producer, consumer = start_producer(), start_consumer()
for size in (1_000_000, 1 << 20, 4_000_000):
    check(f"body of {size} bytes", [size], outcome(lambda: round_trip(size)))
finish()

"""Retention by size never takes a partition below retention.bytes. Based on redpanda #9526."""
import time

from common import check, create, finish, log_start, send, pause_until

topic = create("size", {"retention.bytes": "1500000", "segment.bytes": "1048576"})
for _ in range(4):
    send(topic, [bytes(800_000)])
pause_until(lambda: log_start(topic) > 0, 60)
time.sleep(8)  # Several more passes of retention.
check("records of 800,000 bytes kept with retention.bytes=1500000", 2, 4 - log_start(topic))
finish()

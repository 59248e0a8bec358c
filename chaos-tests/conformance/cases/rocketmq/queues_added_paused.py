"""A group that started at the end of a topic reads queues that were added later from their start.

The consumer does not poll while the topic grows from 2 to 8 queues and gets 40 messages.
"""
import time

from common import NAME, check, drain, finish, message, provision, start_consumer, start_producer

provision(f"topic {NAME} NORMAL 2", f"group {NAME} last")
consumer = start_consumer()
drain(consumer)
start_producer().send(message("first"))
check("the group consumes before the change", ["first"], drain(consumer))
provision(f"topic {NAME} NORMAL 8")
time.sleep(35)  # Clients refresh routes every 30 s.
producer = start_producer()
for number in range(40):
    producer.send(message(number))
check("delivered of 40", 40, len(set(drain(consumer) + drain(consumer))))
finish()

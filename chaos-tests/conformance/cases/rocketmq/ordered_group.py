"""An ordered group orders messages without a key per queue. With one queue that is a total order."""
from common import NAME, bodies, check, drain, finish, message, provision, start_consumer, start_producer

provision(f"topic {NAME} NORMAL 1", f"group {NAME} fifo")
producer, consumer = start_producer(), start_consumer()
for number in range(2):
    producer.send(message(number))
check("first receive", ["0"], bodies(consumer.receive(1, 30)))
check("while that is not acknowledged", [], drain(consumer))
finish()

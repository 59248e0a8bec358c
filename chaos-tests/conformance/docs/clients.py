"""Prepares what the command line cannot: `send` prints the id of a RocketMQ message, and `begin` leaves a Kafka transaction open."""
import sys

import confluent_kafka
import rocketmq

if sys.argv[1] == "send":
    producer, message = rocketmq.Producer(rocketmq.ClientConfiguration("127.0.0.1:8081", rocketmq.Credentials(), request_timeout=30)), rocketmq.Message()
    message.topic, message.body = "orders", b"an order"
    producer.startup()
    try:
        print(producer.send(message).message_id)
    finally:
        producer.shutdown()
else:
    producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:9092", "transactional.id": "billing-1"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("orders", b"an order")
    producer.flush()

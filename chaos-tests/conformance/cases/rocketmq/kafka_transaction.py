"""A SimpleConsumer gets the records of a Kafka transaction after its commit, and never aborted records or markers.

Only Duolog can pass: the records are produced with confluent-kafka.
"""
import os
import time

import confluent_kafka
from common import NAME, check, drain, finish, provision, start_consumer

QUEUES = 4
CONFIG = {"bootstrap.servers": os.environ["PROVISION_BOOTSTRAP"]}


def produce(producer, label):
    """Writes one record to each partition. Returns their values."""
    values, errors = [f"{label}-{partition}" for partition in range(QUEUES)], []
    for partition, value in enumerate(values):
        producer.produce(NAME, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(30)
    check(f"errors of the {label} records", [None] * QUEUES, errors)
    return values


def expect(what, values):
    found, deadline = drain(consumer), time.time() + 60
    while len(found) < len(values) and time.time() < deadline:
        found += drain(consumer)
    check(what, sorted(values), sorted(found))


provision(f"topic {NAME} NORMAL {QUEUES}", f"group {NAME}")
plain = confluent_kafka.Producer(CONFIG | {"enable.idempotence": True})
transactional = confluent_kafka.Producer(CONFIG | {"transactional.id": NAME, "transaction.timeout.ms": 300_000})
consumer = start_consumer()
expect("before any transaction", produce(plain, "first"))

transactional.init_transactions(30)
transactional.begin_transaction()
produce(transactional, "aborted")
behind = produce(plain, "behind")
expect("while the first transaction is open", [])
transactional.abort_transaction(30)
expect("after the abort", behind)

transactional.begin_transaction()
committed = produce(transactional, "committed")
expect("while the second transaction is open", [])
transactional.commit_transaction(30)
expect("after the commit", committed)
expect("behind the markers", produce(plain, "last"))
finish()

"""librdkafka's consume-transform-produce loop. It takes the arguments of driver.py."""
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

bootstrap, source, output, group, transactional_id = sys.argv[1:]
consumer = Consumer({
    "bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest",
    "session.timeout.ms": 6_000, "heartbeat.interval.ms": 1_000,
})
producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id})
records = []


def retry(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def poll():
    """Polls the consumer into `records`."""
    records.clear()
    while len(records) < 500 and (record := consumer.poll(0 if records else 0.2)) is not None:
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            records.append(record)


def copy():
    """Returns whether the transaction is committed. If not, it must be aborted."""
    producer.begin_transaction()
    try:
        for record in records:
            producer.produce(output, record.value().upper(), record.key())
        ends = {record.partition(): record.offset() + 1 for record in records}
        offsets = [TopicPartition(source, *end) for end in ends.items()]
        retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        producer.flush()
        if Path("stall").exists():
            print("stalled", flush=True)
            while Path("stall").exists():
                time.sleep(0.1)
        if Path("abort").exists():
            Path("abort").unlink()
            return False
        retry(producer.commit_transaction)
        return True
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        print(error, file=sys.stderr)
        return False


def main():
    retry(producer.init_transactions)
    consumer.subscribe([source], on_revoke=lambda *_: records.clear())
    while True:
        poll()
        if not records:
            continue
        if copy():
            print("committed", flush=True)
            continue
        retry(producer.abort_transaction)
        for start in {record.partition(): record.offset() for record in reversed(records)}.items():
            consumer.seek(TopicPartition(source, *start))
        print("aborted", flush=True)


try:
    main()
except KafkaException as fatal:
    if fatal.args[0].code() != KafkaError._FENCED:
        raise
    print("fenced", flush=True)

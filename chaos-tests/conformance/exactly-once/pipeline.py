"""The test pipeline: a continuous producer of the input topic, a continuous consumer of the output topic, and the output check."""
import threading
import time
import uuid
from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ResourceType

PARTITIONS = 6
FEED_INTERVAL_S = 0.2
# Only a stall takes this long.
WAIT_LIMIT_S = 120
# For KIP-848 members. Every new coordinator restarts the sessions, so the default of 45 s would never pass between two node kills.
GROUP_CONFIGS = {"consumer.session.timeout.ms": "6000", "consumer.heartbeat.interval.ms": "1000"}


class Failure(Exception):
    pass


def flaws(records, count):
    """Returns the errors in `records`, which are (partition, value), as the output for the inputs 0 to `count` - 1."""
    numbers = {f"RECORD-{number}": number for number in range(count)}
    seen = Counter(value for _, value in records)
    last, reordered = {}, []
    for partition, value in dict.fromkeys(records):
        if (number := numbers.get(value)) is not None:
            route = (number % PARTITIONS, partition)
            reordered += [value] * (number < last.get(route, 0))
            last[route] = number
    found = {
        "missing": [value for value in numbers if value not in seen],
        "duplicated": [value for value, times in seen.items() if times > 1],
        "never sent": [value for value in seen if value not in numbers],
        "out of order": reordered,
    }
    return [f"{len(values)} of {count} records are {flaw}, such as {values[0]}" for flaw, values in found.items() if values]


class Pipeline:
    """Input number N is "record-N" in partition N % PARTITIONS. `watch` is called during every wait and may raise a Failure."""

    def __init__(self, bootstrap, name, watch):
        self.config = {"bootstrap.servers": bootstrap, "log_level": 2}
        self.group = f"{name}-{uuid.uuid4().hex[:8]}"
        self.input, self.output = f"{self.group}-in", f"{self.group}-out"
        self.admin, self.watch = AdminClient(self.config), watch
        self.sent, self.feed_errors, self.delivered = 0, [], []
        self.is_ending = threading.Event()
        self.feeder = threading.Thread(target=self.feed, daemon=True)
        self.tail = None

    def __enter__(self):
        for topic in (self.input, self.output):
            self.wait_until(f"the creation of {topic}", lambda: self.create(topic))
        self.wait_until("the group configs", self.configure_group)
        self.tail = self.reader("read_committed")
        self.feeder.start()
        return self

    def __exit__(self, *_):
        self.is_ending.set()
        self.tail.close()

    def create(self, topic):
        """Returns whether the topic is served. The response to a creation may be lost."""
        if topic not in self.admin.list_topics(timeout=10).topics:
            self.admin.create_topics([NewTopic(topic, PARTITIONS)], request_timeout=10)[topic].result()
        return self.ends(topic, IsolationLevel.READ_UNCOMMITTED)

    def configure_group(self):
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in GROUP_CONFIGS.items()]
        resource = ConfigResource(ResourceType.GROUP, self.group, incremental_configs=entries)
        self.admin.incremental_alter_configs([resource], request_timeout=10)[resource].result()
        return True

    def ends(self, topic, isolation):
        offset_specs = {TopicPartition(topic, index): OffsetSpec.latest() for index in range(PARTITIONS)}
        found = self.admin.list_offsets(offset_specs, isolation_level=isolation, request_timeout=10)
        return {partition.partition: end.result().offset for partition, end in found.items()}

    def feed(self):
        producer = Producer(self.config | {"enable.idempotence": True})
        while not self.is_ending.wait(FEED_INTERVAL_S):
            for partition in range(PARTITIONS):
                value = f"record-{self.sent}"
                producer.produce(self.input, value, value, partition, on_delivery=lambda error, _: error and self.feed_errors.append(error))
                self.sent += 1
            producer.poll(0)
        if producer.flush(WAIT_LIMIT_S):
            self.feed_errors.append("no acknowledgement")

    def reader(self, isolation):
        config = {"group.id": f"{self.group}-reader", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"}
        consumer = Consumer(self.config | config | {"isolation.level": isolation})
        consumer.assign([TopicPartition(self.output, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        return consumer

    def wait_until(self, what, condition):
        """Retries failed requests, because nodes are being killed."""
        deadline, cause = time.monotonic() + WAIT_LIMIT_S, ""
        while time.monotonic() < deadline:
            try:
                if condition():
                    return
            except KafkaException as error:
                cause = f"; the last error: {error}"
            self.watch()
            if self.feed_errors:
                raise Failure(f"an input record was not written: {self.feed_errors[0]}")
            time.sleep(0.2)
            if self.tail is not None:
                read(self.tail, self.delivered)
        raise Failure(f"waited {WAIT_LIMIT_S} s in vain for {what}{cause}")

    def await_delivery(self, when):
        """Waits until a read_committed consumer has all output so far. While the input runs, it awaits one more record per partition."""
        count = self.sent + PARTITIONS * (not self.is_ending.is_set())
        expected_values = {f"RECORD-{number}" for number in range(count)}
        self.wait_until(f"the delivery of {count} records {when}", lambda: expected_values <= {value for _, value in self.delivered})

    def read_output(self, isolation):
        consumer, records, at_end = self.reader(isolation), [], set()

        def has_read_all():
            at_end.update(read(consumer, records))
            return len(at_end) == PARTITIONS

        try:
            self.wait_until(f"the end of the output with {isolation}", has_read_all)
        finally:
            consumer.close()
        return records

    def is_settled(self):
        """Whether the group has committed all inputs and no transaction is open."""
        consumer = Consumer(self.config | {"group.id": self.group})
        try:
            committed = consumer.committed([TopicPartition(self.input, index) for index in range(PARTITIONS)], 10)
        finally:
            consumer.close()
        return all(partition.offset == self.sent // PARTITIONS for partition in committed) and (
            self.ends(self.output, IsolationLevel.READ_COMMITTED) == self.ends(self.output, IsolationLevel.READ_UNCOMMITTED))

    def finish(self):
        """Stops the input. Checks the output that the running consumer read, and the output that a new consumer reads."""
        self.is_ending.set()
        self.feeder.join()
        self.await_delivery("at the end")
        self.wait_until("the last offset commit and the end of all transactions", self.is_settled)
        for reader, records in [("a new", self.read_output("read_committed")), ("the running", self.delivered)]:
            if found := flaws(records, self.sent):
                raise Failure(f"for {reader} reader " + "; ".join(found))


def read(consumer, records):
    """Adds the polled records to `records`. Returns the partitions whose end was reached."""
    at_end = set()
    while (record := consumer.poll(0)) is not None:
        if not record.error():
            records.append((record.partition(), (record.value() or b"").decode(errors="replace")))
        elif record.error().code() == KafkaError._PARTITION_EOF:
            at_end.add(record.partition())
        elif record.error().code() == KafkaError._AUTO_OFFSET_RESET:
            raise Failure(f"a reader's offset is no longer in the log: {record.error()}")
    return at_end

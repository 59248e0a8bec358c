"""The test pipeline: a continuous producer of the input topic, a continuous consumer of the output topic, and the output check."""
import threading
import uuid
from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, IsolationLevel, KafkaError, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec, ResourceType

from harness.kafka_client import KafkaClient
from harness.results import Failure
from harness.scenario import Scenario

PARTITIONS = 6
FEED_INTERVAL_S = 0.2
# For KIP-848 members. Every new coordinator restarts the sessions, so the default of 45 s would never pass between two node kills.
GROUP_CONFIGS = {"consumer.session.timeout.ms": "6000", "consumer.heartbeat.interval.ms": "1000"}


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


class Pipeline(Scenario):
    """Input number N is "record-N" in partition N % PARTITIONS."""

    def __init__(self, name, bootstrap):
        super().__init__(name)
        self.client, self.group = KafkaClient(self, bootstrap), f"{name}-{uuid.uuid4().hex[:8]}"
        self.input, self.output = f"{self.group}-in", f"{self.group}-out"
        self.sent, self.feed_errors, self.delivered = 0, [], []
        self.is_ending = threading.Event()
        self.feeder = threading.Thread(target=self.feed, daemon=True)
        self.tail = self.client.consumer(f"{self.group}-reader", {"isolation.level": "read_committed"})

    def __enter__(self):
        for topic in (self.input, self.output):
            self.client.create(topic, PARTITIONS)
            self.wait_until(f"the leaders of {topic}", lambda: self.ends(topic, IsolationLevel.READ_UNCOMMITTED))
        self.wait_until("the group configs", self.configure_group)
        self.tail.assign([TopicPartition(self.output, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        self.feeder.start()
        return self

    def __exit__(self, *_):
        super().__exit__()
        self.is_ending.set()
        self.tail.close()

    def configure_group(self):
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in GROUP_CONFIGS.items()]
        resource = ConfigResource(ResourceType.GROUP, self.group, incremental_configs=entries)
        self.client.admin.incremental_alter_configs([resource], request_timeout=10)[resource].result()
        return True

    def ends(self, topic, isolation):
        return self.client.offsets(topic, OffsetSpec.latest(), isolation_level=isolation)

    def feed(self):
        producer = self.client.producer
        while not self.is_ending.wait(FEED_INTERVAL_S):
            for partition in range(PARTITIONS):
                value = f"record-{self.sent}"
                producer.produce(self.input, value, value, partition, on_delivery=lambda error, _: error and self.feed_errors.append(error))
                self.sent += 1
            producer.poll(0)
        if producer.flush(self.wait_limit_s):
            self.feed_errors.append("no acknowledgement")

    def wait_until(self, what, condition, **limits):
        return super().wait_until(what, condition, meanwhile=self.poll_clients, **limits)

    def poll_clients(self):
        if self.feed_errors:
            raise Failure(f"an input record was not written: {self.feed_errors[0]}")
        while (record := self.tail.poll(0)) is not None:
            if not record.error():
                self.delivered.append(decode(record))
            elif record.error().code() == KafkaError._AUTO_OFFSET_RESET:
                raise Failure(f"a reader's offset is no longer in the log: {record.error()}")

    def await_delivery(self, when):
        """Waits until a read_committed consumer has all output so far. While the input runs, it awaits one more record per partition."""
        count = self.sent + PARTITIONS * (not self.is_ending.is_set())
        expected_values = {f"RECORD-{number}" for number in range(count)}
        self.wait_until(f"the delivery of {count} records {when}", lambda: expected_values <= {value for _, value in self.delivered})

    def read_output(self, isolation):
        records = self.wait_until(f"the end of the output with {isolation}", lambda: self.client.read(self.output, isolation))
        return [decode(record) for record in records]

    def is_settled(self):
        """Whether the group has committed all inputs and no transaction is open."""
        return self.client.committed(self.group, self.input) == [self.sent // PARTITIONS] * PARTITIONS and (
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


def decode(record):
    return record.partition(), (record.value() or b"").decode(errors="replace")

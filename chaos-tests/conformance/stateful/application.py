"""Test helpers: one Java process at a time, waits that retry failed requests, and access to a cluster."""
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

# Only a stall takes this long.
WAIT_LIMIT_S = 240
REQUEST_LIMIT_S = 15
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
# Topic configs with which all but the last second of a topic is compacted.
EAGER_COMPACTION = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}


class Failure(Exception):
    pass


def expect(what, expected, seen):
    if expected == seen:
        return
    if isinstance(expected, list):
        at = next((at for at, (left, right) in enumerate(zip(expected, seen)) if left != right), min(len(expected), len(seen)))
        raise Failure(f"{what}: expected {len(expected)} items, seen {len(seen)}; from item {at} on: {expected[at:at + 3]}, {seen[at:at + 3]}")
    raise Failure(f"{what}: expected {expected}, seen {seen}")


class Test:
    """Each process has a new directory, with its properties, its output in `out` and its log in `log`."""

    def __init__(self, name, bootstrap, class_path):
        self.name, self.class_path, self.started = name, class_path, time.monotonic()
        self.root, self.directory, self.process, self.starts = Path(name).absolute(), None, None, 0
        self.root.mkdir()
        self.cluster = Cluster(self, bootstrap)

    def start(self, main_class, properties, preamble=""):
        """Of two properties with one name, Java uses the later one."""
        self.starts += 1
        self.directory = self.root / str(self.starts)
        self.directory.mkdir()
        (self.directory / "properties").write_text(preamble + "".join(f"{name}={value}\n" for name, value in properties.items()))
        with (self.directory / "out").open("w") as out, (self.directory / "log").open("w") as log:
            command = JAVA + ["-cp", self.class_path, main_class, "properties"]
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=out, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def log(self, step):
        print(f"{time.monotonic() - self.started:5.1f} s {self.name}: {step}", file=sys.stderr, flush=True)

    def wait_until(self, what, condition, meanwhile=lambda: None):
        """Returns the first true result. Retries failed requests, because nodes are being killed."""
        deadline, cause = time.monotonic() + WAIT_LIMIT_S, ""
        while time.monotonic() < deadline:
            try:
                if result := condition():
                    self.log(what)
                    return result
            except (KafkaException, OSError) as error:
                cause = f"; the last error: {error}"
            if self.process and self.process.poll() is not None:
                raise Failure(f"the application in {self.directory} has exited")
            meanwhile()
            time.sleep(1)
        raise Failure(f"waited {WAIT_LIMIT_S} s in vain for {what}{cause}")


class Cluster:
    def __init__(self, test, bootstrap):
        self.test, self.bootstrap = test, bootstrap
        self.config = {"bootstrap.servers": bootstrap, "log_level": 2}
        self.admin = AdminClient(self.config)
        self.producer = Producer(self.config | {"enable.idempotence": True})

    def partitions(self, topic):
        """Requests all topics, because a request for one topic may create it."""
        found = self.admin.list_topics(timeout=REQUEST_LIMIT_S).topics.get(topic)
        return sorted(found.partitions) if found else []

    def create(self, topic, partitions, config=None):
        def exists():
            if not self.partitions(topic):
                self.admin.create_topics([NewTopic(topic, partitions, config=config or {})], request_timeout=REQUEST_LIMIT_S)[topic].result()
            return self.partitions(topic)

        self.test.wait_until(f"the topic {topic}", exists)

    def send(self, topic, records):
        """Each record is a dictionary of the arguments of `Producer.produce`."""
        errors = []
        for record in records:
            self.producer.produce(topic, **record, on_delivery=lambda error, _: error and errors.append(error))
        if self.producer.flush(WAIT_LIMIT_S) or errors:
            raise Failure(f"a record was not written to {topic}: {errors[:1] or 'no acknowledgement'}")

    def consumer(self, group, config=None):
        fixed = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 100}
        return Consumer(self.config | fixed | (config or {}))

    def read(self, topic):
        """Returns the committed records, in order within each partition. Raises an OSError if the topic is missing or not served in time."""
        records, unfinished = [], set(self.partitions(topic))
        if not unfinished:
            raise OSError(f"there is no topic {topic}")
        consumer = self.consumer("reader", {"enable.partition.eof": True})
        try:
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            while unfinished:
                if (record := consumer.poll(REQUEST_LIMIT_S)) is None:
                    raise TimeoutError(f"partitions {unfinished} of {topic} were not served")
                if not record.error():
                    records.append(record)
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(record.partition())
        finally:
            consumer.close()
        return records

    def committed(self, group, topic):
        """Returns the group's offset for each partition; a negative one if it has none."""
        consumer = self.consumer(group)
        try:
            requested = [TopicPartition(topic, index) for index in self.partitions(topic)]
            return [partition.offset for partition in consumer.committed(requested, REQUEST_LIMIT_S)] if requested else []
        finally:
            consumer.close()

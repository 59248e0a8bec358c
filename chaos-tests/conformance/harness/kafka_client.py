"""A scenario's own Kafka client, on librdkafka."""
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from .results import Failure

REQUEST_LIMIT_S = 15


class KafkaClient:
    def __init__(self, scenario, bootstrap):
        self.scenario, self.bootstrap = scenario, bootstrap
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

        self.scenario.wait_until(f"the topic {topic}", exists)

    def offsets(self, topic, spec, **request):
        """Returns the result of ListOffsets for each partition."""
        specs = {TopicPartition(topic, index): spec for index in self.partitions(topic)}
        if not specs:
            raise OSError(f"there is no topic {topic}")
        results = self.admin.list_offsets(specs, request_timeout=REQUEST_LIMIT_S, **request)
        return {partition.partition: result.result().offset for partition, result in results.items()}

    def send(self, topic, records):
        """Each record is a dictionary of the arguments of `Producer.produce`."""
        errors = []
        for record in records:
            self.producer.produce(topic, **record, on_delivery=lambda error, _: error and errors.append(error))
        if self.producer.flush(self.scenario.wait_limit_s) or errors:
            raise Failure(f"a record was not written to {topic}: {errors[:1] or 'no acknowledgement'}")

    def consumer(self, group, config=None):
        fixed = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 100}
        return Consumer(self.config | fixed | (config or {}))

    def read(self, topic, isolation="read_committed"):
        """Returns the records, in order within each partition. Raises an OSError if the topic is missing or not served in time."""
        records, unfinished = [], set(self.partitions(topic))
        if not unfinished:
            raise OSError(f"there is no topic {topic}")
        consumer = self.consumer("reader", {"enable.partition.eof": True, "isolation.level": isolation})
        try:
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
            while unfinished:
                if (record := consumer.poll(REQUEST_LIMIT_S)) is None:
                    raise TimeoutError(f"partitions {unfinished} of {topic} were not served")
                if not record.error():
                    records.append(record)
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(record.partition())
                elif record.error().code() == KafkaError._AUTO_OFFSET_RESET:
                    raise Failure(f"a reader's offset is no longer in the log: {record.error()}")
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

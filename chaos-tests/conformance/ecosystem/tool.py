"""What the tests of the tools share."""
import requests
from confluent_kafka import TopicPartition
from harness import brokers, options
from harness.kafka_client import KafkaClient
from harness.scenario import Scenario
from harness.waits import wait_until

# Only a stall takes this long.
WAIT_LIMIT_S = 300
JAVA_OPTIONS = ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
# This part runs no Kafka Connect, and one tool at a time.
PORT = options.port_base + brokers.CONNECT
# For each partition: the records of one `Test.fill`, the offset that `Test.member` commits, and their difference.
ENDS, COMMITTED, LAGS = [10, 20, 30], [9, 15, 3], [1, 5, 27]


def http(path, method="GET", accept="application/json", port=PORT, **request):
    """Raises an OSError unless the tool responds with success."""
    response = requests.request(method, f"http://127.0.0.1:{port}{path}", headers={"Accept": accept}, timeout=WAIT_LIMIT_S / 3, **request)
    response.raise_for_status()
    return response


class Test(Scenario):
    def __init__(self, name, duolog):
        super().__init__(name, WAIT_LIMIT_S, interval_s=1)
        self.duolog, self.cluster = duolog, KafkaClient(self, duolog.bootstrap)

    def await_value(self, what, expected, read):
        def is_expected():
            assert (seen := read()) == expected, f"expected {expected}, seen {seen}"
            return True

        wait_until(what, is_expected, self.wait_limit_s, self.interval_s, (AssertionError, OSError), self.check_processes)
        self.log(what)

    def fill(self, topic):
        self.cluster.send(topic, ({"partition": index, "value": f"order-{index}-{offset}"} for index, end in enumerate(ENDS) for offset in range(end)))

    def member(self, group, topic, protocol="classic"):
        """Returns the group's only consumer, which has committed COMMITTED."""
        config = {"group.protocol": protocol, "auto.offset.reset": "earliest", "max.poll.interval.ms": 3_600_000}
        consumer = self.cluster.consumer(group, config)
        consumer.subscribe([topic])
        self.wait_until(f"the assignment of {group}", lambda: len(consumer.assignment()) == len(ENDS), lambda: consumer.poll(1))
        consumer.commit(offsets=[TopicPartition(topic, *position) for position in enumerate(COMMITTED)], asynchronous=False)
        return consumer

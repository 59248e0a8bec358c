"""What the tests of the stateful applications share."""
from harness.kafka_client import KafkaClient
from harness.results import Failure
from harness.scenario import Scenario

# Only a stall takes this long.
WAIT_LIMIT_S = 240
# Topic configs with which all but the last second of a topic is compacted.
EAGER_COMPACTION = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}


def expect(what, expected, seen):
    if expected == seen:
        return
    if isinstance(expected, list):
        at = next((at for at, (left, right) in enumerate(zip(expected, seen)) if left != right), min(len(expected), len(seen)))
        raise Failure(f"{what}: expected {len(expected)} items, seen {len(seen)}; from item {at} on: {expected[at:at + 3]}, {seen[at:at + 3]}")
    raise Failure(f"{what}: expected {expected}, seen {seen}")


class Test(Scenario):
    def __init__(self, name, bootstrap, java):
        super().__init__(name, WAIT_LIMIT_S, interval_s=1)
        self.java, self.cluster = java, KafkaClient(self, bootstrap)

    def start_application(self, main_class, properties, preamble=""):
        """Each process has a new directory. Of two properties with one name, Java uses the later one."""
        path = self.directory / "properties"
        path.write_text(preamble + "".join(f"{name}={value}\n" for name, value in properties.items()))
        return self.start(f"application-{len(self.processes)}", *self.java, main_class, path)

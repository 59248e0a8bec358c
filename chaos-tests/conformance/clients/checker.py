"""The checker of all client programs. It compares the acknowledged messages with their deliveries. README.md lists the rules."""
from collections import Counter
from itertools import pairwise
from typing import NamedTuple

from harness.results import Failure
from harness.waits import pause_until


class Message(NamedTuple):
    """An acknowledged message. Messages with one `order_key` must arrive in the order of their numbers."""

    number: int
    acked_at_ms: int | None = None
    order_key: str | None = None
    due_at_ms: int | None = None
    is_rolled_back: bool = False
    # Its transaction was left to a check, which no producer has received.
    awaits_check: bool = False


class Delivery(NamedTuple):
    id: str
    time_ms: int | None = None
    # The partition and the offset, which only Kafka clients report.
    position: tuple | None = None
    # It is a redelivery after a successful acknowledgement.
    follows_ack: bool = False


class Consumer(NamedTuple):
    """`messages` has those of its topics by id. `acked` has the ids that it acknowledged, if it reports that."""

    messages: dict
    deliveries: list
    acked: set | None = None

    def received(self):
        """The ids in the order of their first delivery."""
        return dict.fromkeys(delivery.id for delivery in self.deliveries).keys()

    def duplicate_count(self):
        return len(self.deliveries) - len(self.received())

    def missing(self):
        committed = {id for id, message in self.messages.items() if not message.is_rolled_back}
        return committed - (self.received() if self.acked is None else self.acked)

    def out_of_order(self):
        highest = {}
        for id in self.received():
            if (message := self.messages.get(id)) and message.order_key:
                highest[message.order_key] = max(message.number, highest.get(message.order_key, 0))
                if message.number < highest[message.order_key]:
                    yield id

    def lateness_ms(self):
        """For each delayed message, the time from when it was due until its earliest delivery."""
        lateness = {}
        for id, time_ms, *_ in self.deliveries:
            if time_ms and (message := self.messages.get(id)) and message.due_at_ms:
                lateness.setdefault(id, []).append(time_ms - message.due_at_ms)
        return {id: min(times) for id, times in lateness.items()}

    def records(self):
        return {(delivery.id, delivery.position) for delivery in self.deliveries if delivery.position}


class History(NamedTuple):
    """`producers` has each producer's messages by id, which must be `count`. `consumers` has each Consumer by name."""

    count: int
    producers: dict
    consumers: dict
    # Relative to a consumer's distinct messages. More duplicates show that commits or acknowledgements do not work.
    duplicates_max_percent: int | None = None
    is_idempotent: bool = False

    def outstanding(self):
        """Yields the problems that more time can resolve."""
        for name, messages in self.producers.items():
            if len(messages) != self.count:
                yield f"{name}: {len(messages)} of {self.count} messages were acknowledged"
            yield from problem(name, "transactions were never checked", (id for id in messages if messages[id].awaits_check))
        for name, consumer in self.consumers.items():
            yield from problem(name, "messages were not consumed", consumer.missing())

    def problems(self):
        yield from self.outstanding()
        # A producer retries a send that got no response.
        stored_twice = {id for consumer in self.consumers.values() for id in repeated(id for id, _ in consumer.records())}
        if self.is_idempotent:
            yield from problem("the idempotent producer", "messages were stored twice", stored_twice)
        for name, consumer in self.consumers.items():
            received, messages = consumer.received(), consumer.messages
            redelivered = {delivery.id for delivery in consumer.deliveries if delivery.follows_ack}
            yield from problem(name, "messages are unknown", received - messages.keys())
            yield from problem(name, "messages were rolled back", (id for id in received & messages.keys() if messages[id].is_rolled_back))
            yield from problem(name, "messages were early", (id for id, late_ms in consumer.lateness_ms().items() if late_ms < 0))
            yield from problem(name, "messages were out of order", consumer.out_of_order())
            yield from problem(name, "messages were redelivered after their acknowledgement", redelivered - stored_twice)
            yield from problem(name, "offsets had different records", repeated(position for _, position in consumer.records()))
            if self.duplicates_max_percent and 100 * consumer.duplicate_count() > self.duplicates_max_percent * len(received):
                yield f"{name}: {consumer.duplicate_count()} duplicates of {len(received)} messages"

    def print_figures(self, rate):
        for name, messages in self.producers.items():
            figures = f"{len(messages)} acknowledged"
            if len(timed := [message for message in messages.values() if message.acked_at_ms]) > 1:
                gap_ms = max(later - earlier for earlier, later in pairwise(sorted(message.acked_at_ms for message in timed)))
                lags_ms = [message.acked_at_ms - 1000 * message.number // rate for message in timed]
                figures += f", longest gap {gap_ms} ms, slowest ack {max(lags_ms) - min(lags_ms)} ms"
            print(f"  {name:20} {figures}")
        for name, consumer in self.consumers.items():
            latest = f", latest delay {max(lateness.values())} ms" if (lateness := consumer.lateness_ms()) else ""
            print(f"  {name:20} {len(consumer.received())} consumed, {consumer.duplicate_count()} duplicates{latest}")

    def check(self, name, rate):
        print(name)
        self.print_figures(rate)
        if problems := list(self.problems()):
            raise Failure("; ".join(problems))


def problem(name, what, items):
    if items := sorted(items):
        yield f"{name}: {len(items)} {what}, such as {str(items[:3])[:100]}"


def repeated(items):
    return [item for item, count in Counter(items).items() if count > 1]


def settle(scenario, read_history):
    """Waits until nothing is outstanding or the time is up. Then stops the programs and returns their history."""
    pause_until(lambda: not any(read_history().outstanding()), scenario.wait_limit_s)
    scenario.stop(scenario.processes)
    return read_history()


def kafka_messages(producer):
    """Parses the file `acked` of a Kafka program. Its lines are NUMBER [TIME_MS]."""
    return {words[0]: Message(*map(int, words)) for words in producer.lines("acked")}


def kafka_deliveries(consumer):
    """Parses the file `read` of a Kafka program. Its lines are VALUE PARTITION OFFSET."""
    return [Delivery(value, position=tuple(position)) for value, *position in consumer.lines("read")]

"""Compares what the classic applications sent with what they and a Kafka consumer received (see README.md here).

usage: check.py [--missing] DIRECTORY COUNT TOPIC…

COUNT is the number of messages per topic. Prints a table, and exits with 1 if anything is wrong. With --missing it only says by its exit
code whether a send, a transaction check or a delivery is outstanding.
"""

import json
import sys
from pathlib import Path
from typing import NamedTuple

DELAY_MS = 5000
ROW = "{:<20} {:>12} {:>12} {:>8} {:>10} {:>6} {:>11}  {}"


class Message(NamedTuple):
    body: str
    key: str
    tag: str

    @property
    def number(self):
        return int(self.body.rpartition("-")[2])


class Topic:
    """What one application printed about one type of message."""

    def __init__(self, directory, name, count):
        self.directory, self.name, self.count = directory, name, count
        application, self.type = name.split("-")
        # Spring's one process prints all types, so the body tells the type. A damaged body counts as a missing message.
        lines = [
            words
            for out in directory.glob(f"{application}*/out")
            for words in map(str.split, out.read_text(errors="replace").split("\n")[:-1])
            if len(words) > 1 and words[1].startswith(f"{self.type}-")
        ]
        sent = [words for words in lines if words[0] == "sent"]
        self.first_attempt_ms = {Message(*words[1:4]): int(words[5]) for words in sent}
        self.acknowledged_ms = sorted(int(words[4]) for words in sent)
        self.sent = set(self.first_attempt_ms)
        if self.type == "kafka":
            self.sent = {Message(f"kafka-{number}", f"key-{number}", "tag") for number in range(count)}
        self.failed_sends = sum(words[0] == "failed" for words in lines)
        self.checked = {words[1] for words in lines if words[0] == "checked"}
        # The Go program prints nothing for a missing key or tag.
        self.deliveries = [(Message(*(words[1:-1] + ["", ""])[:3]), int(words[-1])) for words in lines if words[0] == "received"]
        self.received = [message for message, _ in self.deliveries]
        transactional = self.sent if self.type == "transaction" else set()
        self.rolled_back = {message for message in transactional if message.number % 2 == 1}
        self.left_to_check = {message.body for message in transactional if message.number % 4 >= 2}
        self.wanted = self.sent - self.rolled_back

    def outstanding(self):
        """Yields (count, description) for what more time can cure."""
        yield self.count - len(self.sent), "never acknowledged"
        yield len(self.left_to_check - self.checked), "never checked"
        yield len(self.wanted - set(self.received)), "not consumed"

    def problems(self):
        yield from self.outstanding()
        yield from self.wrong(self.received, "consumed")
        if self.type == "delay":
            early = [at_ms < self.first_attempt_ms.get(message, 0) + DELAY_MS for message, at_ms in self.deliveries]
            yield sum(early), "consumed early"
        if self.type != "kafka":
            records = self.kafka_records()
            yield len(self.wanted - set(records)), "not read by Kafka's consumer"
            yield from self.wrong(records, "read by Kafka's consumer")

    def wrong(self, messages, verb):
        yield len(set(messages) & self.rolled_back), f"rolled back but {verb}"
        yield len(set(messages) - self.sent), f"{verb} but never acknowledged with that body, key and tag"
        if self.type == "orderly":
            yield count_out_of_order([message for message in messages if message in self.sent]), f"{verb} out of order"

    def kafka_records(self):
        if self.type == "kafka":
            return []
        lines = (self.directory / f"read-{self.name}.json").read_text(errors="replace").split("\n")[:-1]
        records = []
        for record in map(json.loads, lines):
            headers = record.get("headers", [])
            records.append(Message(record["payload"], record["key"], dict(zip(headers[::2], headers[1::2])).get("TAGS")))
        return records

    def longest_gap(self):
        gaps_ms = [later - earlier for earlier, later in zip(self.acknowledged_ms, self.acknowledged_ms[1:])]
        return f"{max(gaps_ms) / 1000:.2f} s" if gaps_ms else "-"


def count_out_of_order(messages):
    """Counts the messages whose first copy comes after that of a later message with the same key."""
    highest, count = {}, 0
    for message in dict.fromkeys(messages):
        count += message.number < highest.get(message.key, 0)
        highest[message.key] = max(message.number, highest.get(message.key, 0))
    return count


def report(topics):
    """Prints the table and returns whether all is well."""
    print(ROW.format("topic", "acknowledged", "failed sends", "consumed", "duplicates", "kafka", "longest gap", "verdict"))
    is_ok = True
    for topic in topics:
        problems = "; ".join(f"{count} {what}" for count, what in topic.problems() if count)
        consumed = len(set(topic.received))
        figures = len(topic.sent), topic.failed_sends, consumed, len(topic.received) - consumed, len(set(topic.kafka_records())) or "-"
        print(ROW.format(topic.name, *figures, topic.longest_gap(), f"FAILED: {problems}" if problems else "ok"))
        is_ok &= not problems
    return is_ok


def main(arguments):
    only_missing = arguments[0] == "--missing"
    directory, count, *names = arguments[only_missing:]
    topics = [Topic(Path(directory), name, int(count)) for name in names]
    if only_missing:
        return not any(count for topic in topics for count, _ in topic.outstanding())
    return report(topics)


if __name__ == "__main__":
    sys.exit(0 if main(sys.argv[1:]) else 1)

"""A Kafka Streams word count with exactly_once_v2 is killed. Its successor has no local state and restores a compacted changelog.

The application has no cache, so each word of the input makes one record in the changelog and one in the output.
"""
import random
from collections import Counter, defaultdict

from application import EAGER_COMPACTION, expect
from harness.results import Failure

INPUT, OUTPUT, CHANGELOG = "word-count-lines", "word-count-totals", "word-count-counts-changelog"
WORDS = [f"word-{index}" for index in range(200)]
# Only these words are sent while the test waits, so the counts of the others are in the compacted part alone.
FREQUENT_WORDS = WORDS[:20]


def run(test):
    cluster, counts, choice = test.cluster, Counter(), random.Random(0)
    properties = {
        "bootstrap.servers": cluster.bootstrap,
        "application.id": "word-count",
        "processing.guarantee": "exactly_once_v2",
        "state.dir": "state",
        "statestore.cache.max.bytes": 0,
        "repartition.purge.interval.ms": 2000,
        "session.timeout.ms": 10_000,
    } | {f"topic.{name}": value for name, value in EAGER_COMPACTION.items()}

    def send(line_count, words):
        lines = [choice.choices(words, k=10) for _ in range(line_count)]
        cluster.send(INPUT, [{"value": " ".join(line)} for line in lines])
        counts.update(word for line in lines for word in line)

    def await_counts():
        """The output of each word must be 1, 2, 3 and so on, up to its count."""
        def all_output():
            records = cluster.read(OUTPUT)
            return len(records) >= counts.total() and records

        seen = defaultdict(list)
        for record in test.wait_until(f"the counts of {counts.total()} words", all_output):
            seen[record.key().decode()].append(int(record.value()))
        for word in WORDS:
            expect(f"the counts of {word}", list(range(1, counts[word] + 1)), seen[word])

    cluster.create(INPUT, 2)
    cluster.create(OUTPUT, 2)
    send(1000, WORDS)
    application = test.start_application("WordCount", properties)
    await_counts()
    test.wait_until("the compaction of the changelog", lambda: len(WORDS) <= len(cluster.read(CHANGELOG)) < counts.total() / 5,
                    meanwhile=lambda: send(2, FREQUENT_WORDS))

    # The application is killed while it counts these words.
    send(100, FREQUENT_WORDS)
    application.kill()
    send(200, WORDS)
    application = test.start_application("WordCount", properties)
    await_counts()
    restored = sum(map(int, (application.directory / "out").read_text().split()))
    if restored < len(WORDS):
        raise Failure(f"the application in {application.directory} restored only {restored} records")
    test.log(f"{restored} records were restored")

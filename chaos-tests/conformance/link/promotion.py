"""Promotions that are refused, forced, or followed by writes at the source."""
from confluent_kafka import ShareConsumer

from fixture import Transactions, expect, expect_text, numbered
from harness import install


def expect_writable(test, records):
    """The topic has these records, and accepts another at its end."""
    end = test.target.ends(test.topic)[0]
    test.target.send(test.topic, [{"value": "local"}])
    *copied, last = test.target.contents(test.topic)
    expect("the copied records", records, copied)
    expect("the new record", (end, b"local"), (last[1], last[3]))


def refusals(test):
    test.mirror()
    command = install.python("clients/kafka/confluent_client.py")
    producer = test.start("producer", *command, "produce", test.source.bootstrap, test.topic, 100_000, 50)
    test.wait_until("a growing source", lambda: test.source.ends(test.topic)[0] > 20)
    expect_text("producers", test.link("promote", test.topic, "--yes", exit_code=1).stdout)
    producer.kill()

    transactions = Transactions(test.source).begin({test.topic: numbered("open", 5)})
    expect_text("open transaction", test.link("promote", test.topic, "--yes", exit_code=1).stdout)
    assert test.target.ends(test.topic)[0] <= transactions.open[0][2], "the mirror has offsets of an open transaction"
    transactions.commit()
    test.wait_until("the commit marker", lambda: len(test.source.read(test.topic)) > transactions.open[-1][2])
    test.link("promote", test.topic, "--yes")
    expect_writable(test, test.source.contents(test.topic))


def running_group(test):
    """A member prevents the promotion, although its offset stands still."""
    test.mirror()
    test.source.commit(test.name, test.topic, 4)
    consumer = test.source.consumer(test.name)
    consumer.subscribe([test.topic])
    test.wait_until("a record", lambda: consumer.poll(1))
    expect_text("--abandon members", test.link("promote", "--all", "--yes", exit_code=1).stdout)
    consumer.close()
    test.link("promote", "--all", "--yes")


def share_group(test):
    """A backlog prevents the promotion. The drained group then gets the first record that is written to Duolog."""
    def accept(cluster, last, meanwhile=lambda: None):
        def has_last():
            meanwhile()
            values.extend(record.value() for record in consumer.poll(1) if not record.error())
            return last in values

        values = []
        consumer = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": test.name})
        consumer.subscribe([test.topic])
        test.wait_until(f"the record {last}", has_last)
        consumer.commit_sync()
        consumer.close()
        return values

    test.mirror()
    accept(test.source, b"early-0", lambda: test.source.send(test.topic, numbered("early", 1)))
    test.source.send(test.topic, numbered("waiting", 5))
    expect_text("--abandon share-progress", test.link("promote", "--all", "--yes", exit_code=1).stdout)
    accept(test.source, b"waiting-4")
    test.link("promote", "--all", "--yes")
    test.target.send(test.topic, numbered("local", 1))
    expect("the group's records", [b"local-0"], accept(test.target, b"local-0"))


def late_writes(test):
    records = test.mirror()
    test.link("promote", test.topic, "--yes")
    test.link("status")
    test.source.send(test.topic, numbered("late", 3))
    test.await_metric("duolog_link_late_offsets", 3)
    expect("the late offsets", 3, test.status()["late_offsets"])
    test.link("status", exit_code=1)
    expect_text("has late writes", test.link("delete", "--yes", exit_code=1).text)
    expect_writable(test, records)


def accept_loss(test):
    """The source dies with five records of an open transaction. A commit after them is not copied."""
    records = test.mirror()
    test.source.commit(test.name, test.topic, 7)
    test.wait_until("the group's offset", lambda: test.target.committed(test.name, test.topic) == [7])
    Transactions(test.source).begin({test.topic: numbered("lost", 5)})
    test.source.commit(test.name, test.topic, 13)
    test.wait_until("the lag", lambda: test.status()["lag"] == 5)
    test.wait_until("the waiting commit", lambda: "newer offsets wait" in test.link("status").stdout)
    test.kafka_node("kill", 0)
    test.await_states("failing")
    expect_text("--accept-loss", test.link("promote", test.topic, "--yes", exit_code=1).text)
    expect_text(r"lag .* 5\b", test.link("promote", "--all", "--accept-loss", "--yes").stdout)
    expect_writable(test, records)
    expect("the group's offset", [7], test.target.committed(test.name, test.topic))

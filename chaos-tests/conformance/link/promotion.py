"""Promotions that are refused, forced, or followed by writes at the source."""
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


def late_writes(test):
    records = test.mirror()
    test.link("promote", test.topic, "--yes")
    test.link("status")
    test.source.send(test.topic, numbered("late", 3))
    test.await_metric("duolog_link_late_offsets", 3)
    expect("the late offsets", 3, test.status()["late_offsets"])
    test.link("status", exit_code=1)
    expect_writable(test, records)


def accept_loss(test):
    """The source dies with five records of an open transaction. A group has committed an offset among them."""
    records = test.mirror()
    Transactions(test.source).begin({test.topic: numbered("lost", 5)})
    test.source.commit(test.name, test.topic, 13)
    test.wait_until("the lag", lambda: test.status()["lag"] == 5)
    test.wait_until("the group's offset at the mirror's end", lambda: test.target.committed(test.name, test.topic) == [10])
    test.kafka_node("kill", 0)
    test.await_states("failing")
    expect_text("--accept-loss", test.link("promote", test.topic, "--yes", exit_code=1).text)
    expect_text(r"lag .* 5\b", test.link("promote", "--all", "--accept-loss", "--yes").stdout)
    expect_writable(test, records)

"""Sources that no longer continue their mirror."""
from confluent_kafka.admin import NewTopic

from fixture import Cluster, expect, expect_text, numbered


def pause(test, partitions=1):
    test.link("status", "--wait")
    test.link("pause")
    test.wait_until("the end of the last fetch", lambda: all(each["lag_ms"] > 3000 for each in test.await_states(*["paused"] * partitions)))


def expect_stop(test, cause, records):
    expect_text(cause, test.await_states("stopped")[0]["problem"])
    test.await_metric("duolog_link_stopped_partitions", 1)
    test.link("status", exit_code=1)
    test.link("promote", test.topic, "--yes", exit_code=1)
    expect("the stopped mirror", records, test.target.contents(test.topic))


def recreated(test):
    """The new topic is longer than the mirror when the link sees it. Deleting the mirror copies it again."""
    records = test.mirror()
    pause(test)
    test.source.admin.delete_topics([test.topic])[test.topic].result()
    test.wait_until("the deletion", lambda: not test.source.partitions(test.topic))
    test.source = Cluster(test, test.source.bootstrap)
    test.source.create(test.topic, 1)
    test.source.send(test.topic, numbered("second", 30))
    test.link("resume")
    expect_stop(test, "recreated", records)
    test.run("topic", "delete", test.topic, "--yes")
    test.target = Cluster(test, test.target.bootstrap)
    test.await_copy()
    test.await_metric("duolog_link_stopped_partitions", 0)


def overtaken(test):
    """Kafka's retention deletes records while the link is paused. The operator then accepts the gap."""
    source, topic, records = test.source, test.topic, test.mirror()
    pause(test)
    source.send(topic, numbered("expired", 15))
    source.configure(topic, "retention.ms", "1")
    test.wait_until("the source's retention", lambda: source.starts(topic) == {0: 25})
    source.configure(topic, "retention.ms", "86400000")
    test.wait_until("the longer retention", lambda: source.config_value(topic, "retention.ms") == "86400000")
    source.send(topic, numbered("kept", 5))
    test.link("resume")
    expect_stop(test, "--skip-deleted", records)
    test.link("alter", "--skip-deleted", topic)
    test.wait_until("the mirror's log start", lambda: test.target.starts(topic) == {0: 25})
    test.await_copy()
    test.await_metric("duolog_link_skipped_offsets", 15)


def unclean_election(test):
    """Partition 0 ends below its mirror afterwards, and 1 has grown beyond it again. Partition 2 has lost nothing, and continues."""
    source, topic = test.source, test.topic
    config = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    source.admin.create_topics([NewTopic(topic, 3, replica_assignment=[[1, 2]] * 3, config=config)])[topic].result()
    source.ends(topic)
    test.mirror(partitions=3)
    test.kafka_node("kill", 2)
    source.send(topic, numbered("lost", 10, partitions=2))
    records = test.await_copy()
    pause(test, partitions=3)
    test.kafka_node("kill", 1)
    test.kafka_node("launch", 2)
    # No Duolog node remembers what it has fetched.
    for node in range(3):
        with test.duolog.without_node(node):
            pass
    source = test.source = Cluster(test, source.bootstrap)
    test.wait_until("the unclean election", lambda: all(partition.leader == 2 for partition in test.source_partitions(topic)))
    source.send(topic, [record for record in numbered("other", 30, partitions=3) if record["partition"] > 0])
    expect("the source's ends", {0: 10, 1: 20, 2: 20}, source.ends(topic))
    test.link("resume")
    for partition in test.await_states("stopped", "stopped", "copying")[:2]:
        expect_text("truncated", partition["problem"])
    test.wait_until("the copy of partition 2", lambda: test.target.ends(topic) == {0: 15, 1: 15, 2: 20})
    expect("the stopped partitions", records[:30], test.target.contents(topic)[:30])
    test.link("verify", exit_code=1)
    test.link("promote", topic, "--yes", exit_code=1)

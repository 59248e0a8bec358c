"""A committed offset beyond the log end is returned as it is, so the consumer resets by auto.offset.reset.

A topic is recreated under a live consumer, which then commits its position in the old topic. The group's next consumer must read all of
the new topic. Based on confluent-kafka-dotnet #1291.
"""
import time

from confluent_kafka import TopicPartition

from common import admin, check, consumer, create, finish, read, send

topic = create("recreated")
send(topic, [b"old"] * 100)
first = consumer()
first.assign([TopicPartition(topic, 0, 0)])
last = read(first, 100)[-1]
first.pause([TopicPartition(topic, 0)])
admin.delete_topics([topic])[topic].result(60)
time.sleep(1)
create("recreated")
first.commit(message=last, asynchronous=False)
first.close()
send(topic, [b"new"] * 30)
second = consumer()
second.subscribe([topic])
check("records of the new topic that the group gets", 30, len(read(second, 30)))
second.close()
finish()

"""A topic with default configs on a healthy cluster is not under its min.insync.replicas, also with one node.

Monitors compare the two numbers. Based on kafka-health-check #11 and cruise-control #1621.
"""
from confluent_kafka.admin import ConfigResource

from common import admin, check, create, finish

topic = create("isr")
resource = ConfigResource("topic", topic)
minimum = int(admin.describe_configs([resource])[resource].result(30)["min.insync.replicas"].value)
in_sync = len(admin.list_topics(topic, 30).topics[topic].partitions[0].isrs)
check(f"under min ISR ({in_sync} in sync, min.insync.replicas={minimum})", False, in_sync < minimum)
finish()

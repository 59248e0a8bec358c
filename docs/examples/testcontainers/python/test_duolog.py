"""A test with its own Duolog node. Copy the fixture into your conftest.py."""

import json
import os
import urllib.request

import pytest
from confluent_kafka import Consumer, Producer
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import HttpWaitStrategy

KAFKA, ROCKETMQ, HTTP = 9092, 8081, 8090


@pytest.fixture(scope="session")
def duolog():
    # The node must advertise the mapped ports, which exist only after the container has started.
    script = "until [ -e /tmp/ports ]; do sleep 0.05; done; exec env $(cat /tmp/ports) duolog start --dev"
    container = DockerContainer(os.environ.get("DUOLOG_IMAGE", "duolog:local"), entrypoint="sh")
    with container.with_command(["-c", script]).with_exposed_ports(KAFKA, ROCKETMQ, HTTP):
        variables = (
            f"DUOLOG_NODES_0_HOST={container.get_container_host_ip()} "
            f"DUOLOG_NODES_0_KAFKA_PORT={container.get_exposed_port(KAFKA)} "
            f"DUOLOG_NODES_0_ROCKETMQ_PORT={container.get_exposed_port(ROCKETMQ)} "
            f"DUOLOG_NODES_0_HTTP_PORT={container.get_exposed_port(HTTP)}"
        )
        container.exec(["sh", "-c", f"echo {variables} > /tmp/new && mv /tmp/new /tmp/ports"])
        HttpWaitStrategy(HTTP, "/health").wait_until_ready(container)
        yield lambda port: f"{container.get_container_host_ip()}:{container.get_exposed_port(port)}"


def test_a_group_reads_what_was_produced(duolog):
    producer = Producer({"bootstrap.servers": duolog(KAFKA)})
    producer.produce("orders", b"order 1")
    assert producer.flush(60) == 0

    with Consumer({"bootstrap.servers": duolog(KAFKA), "group.id": "billing", "auto.offset.reset": "earliest"}) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(60).value() == b"order 1"

    with urllib.request.urlopen(f"http://{duolog(HTTP)}/api/v1/topics/orders") as response:
        assert json.load(response)["topic"]["name"] == "orders"

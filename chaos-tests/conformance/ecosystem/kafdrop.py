"""Kafdrop creates, shows, searches, writes to and deletes a topic, and shows lag and a killed node."""
import os
from contextlib import closing

from tool import ENDS, JAVA_OPTIONS, LAGS, PORT, http

TOPIC, GROUP = "browsed", "browsers"
PAGE = f"/topic/{TOPIC}"


def check_cluster(test, live_nodes):
    def partitions():
        return [(partition["size"], len(partition["inSyncReplicas"])) for partition in http(PAGE).json()["partitions"]]

    def lags():
        return [partition["lag"] for topic in http(f"/consumer/{GROUP}").json()["topics"] for partition in topic["partitions"]]

    test.await_value("the brokers", live_nodes, lambda: {broker["id"] for broker in http("/broker").json()})
    test.await_value("the partitions", [(end, len(live_nodes)) for end in ENDS], partitions)
    test.await_value("the lag", LAGS, lags)
    for index in range(len(ENDS)):
        test.await_value(f"the records of partition {index}", [f"order-{index}-4", f"order-{index}-5"],
                         lambda: [record["message"] for record in http(f"{PAGE}/messages?partition={index}&offset=4&count=2&isAnyProto=false").json()])
    for path, text in {"/": TOPIC, "/broker/1": TOPIC, PAGE: GROUP, f"/consumer/{GROUP}": TOPIC, f"{PAGE}/allmessages": "order-2-29"}.items():
        test.wait_until(f"{text} on the page {path}", lambda: text in http(path, accept="text/html").text)


def run(test):
    test.start("kafdrop", "java", *JAVA_OPTIONS, "-jar", os.environ["KAFDROP_JAR"], f"--kafka.brokerConnect={test.duolog.bootstrap}",
               "--server.address=127.0.0.1", f"--server.port={PORT}", f"--management.server.port={PORT}", "--message.sendEnabled=true")
    test.wait_until("the start", lambda: http("/broker"))
    http("/topic", "POST", "*/*", data={"name": TOPIC, "partitionsNumber": len(ENDS), "replicationFactor": 3})
    test.await_value("the new topic", [0, 1, 2], lambda: test.cluster.partitions(TOPIC))
    test.fill(TOPIC)
    with closing(test.member(GROUP, TOPIC)):
        check_cluster(test, {0, 1, 2})
        with test.duolog.without_node(0):
            check_cluster(test, {1, 2})

    search = {"searchText": "order-1-17", "maximumCount": 10, "partition": -1, "format": "DEFAULT", "keyFormat": "DEFAULT", "startTimestamp": 0}
    test.await_value("the search", [(1, 17)], lambda: [(record["partition"], record["offset"])
                                                       for record in http(f"{PAGE}/search-messages", "POST", json=search).json()["messages"]])
    http(f"{PAGE}/addmessage", "POST", "text/html", data={"topic": TOPIC, "topicPartition": 0, "key": "form", "value": "typed"})
    test.await_value("the written record", [b"typed"], lambda: [record.value() for record in test.cluster.read(TOPIC) if record.key() == b"form"])
    http(f"{PAGE}/delete", "POST", "text/html")
    test.await_value("the deletion", [], lambda: test.cluster.partitions(TOPIC))

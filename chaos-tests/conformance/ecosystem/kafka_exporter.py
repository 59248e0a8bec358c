"""kafka_exporter reports the exact lag of a classic, a `consumer` and an empty group, also while each node is killed in turn."""
import os
import re
from contextlib import closing

from tool import ENDS, LAGS, PORT, http

TOPIC = "exported"
GROUPS = ("classic", "consumer", "empty")
SERIES = rf'kafka_consumergroup_lag{{consumergroup="(.*)",partition="(\d+)",topic="{TOPIC}"}} (.*)'


def await_lag(test, later_fills):
    expected = {(group, str(index), str(lag + later_fills * ENDS[index])) for group in GROUPS for index, lag in enumerate(LAGS)}
    test.await_value("the lag", expected, lambda: set(re.findall(SERIES, http("/metrics", accept="text/plain").text)))


def run(test):
    test.cluster.create(TOPIC, len(ENDS))
    test.fill(TOPIC)
    servers = (f"--kafka.server={server}" for server in test.duolog.bootstrap.split(","))
    test.start("exporter", os.environ["KAFKA_EXPORTER"], *servers, f"--web.listen-address=127.0.0.1:{PORT}")
    test.member("empty", TOPIC).close()
    with closing(test.member("classic", TOPIC)), closing(test.member("consumer", TOPIC, protocol="consumer")):
        await_lag(test, later_fills=0)
        for node in range(len(test.duolog.nodes)):
            with test.duolog.without_node(node):
                test.fill(TOPIC)
                await_lag(test, later_fills=node + 1)

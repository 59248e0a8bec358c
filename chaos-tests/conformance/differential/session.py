"""Runs one scenario against both brokers in lockstep and collects the differences."""
import contextlib
import random
import time
import uuid
from dataclasses import dataclass

import compare
import wire
from values import DUOLOG, KAFKA, SIDES, Clock, Symbol

CONCURRENT_TRANSACTIONS = 51
GROUP_RESOURCE = 32
BARRIER_CONFIG = "consumer.session.timeout.ms"
BARRIER_MIN = 45_000  # The lowest value that Kafka accepts.


class Diverged(Exception):
    """A write had different results. Later differences would only repeat this one."""


@dataclass
class Exchange:
    """A request and both responses. `case` briefly describes the request."""

    api: str
    version: int
    case: str
    request: dict
    connections: dict
    responses: dict = None

    @property
    def kafka(self):
        return self.responses[KAFKA]


@dataclass
class Difference:
    """A field that differs. `request` and `responses` are normalized."""

    origin: str
    api: str
    version: int
    case: str
    request: dict
    responses: dict
    mismatch: compare.Mismatch


def is_not_leader(response):
    """Whether every partition of a Produce response has NOT_LEADER_OR_FOLLOWER."""
    codes = {partition["error_code"] for topic in response.get("responses", []) for partition in topic["partition_responses"]}
    return codes == {6}


def has_error(value, code):
    """Whether a response has this error code at any depth."""
    if isinstance(value, dict):
        return any(item == code if name.endswith("error_code") else has_error(item, code) for name, item in value.items())
    return isinstance(value, list) and any(has_error(item, code) for item in value)


class Session:
    """The context of one scenario.

    A scenario takes every choice from `random` or from Kafka's responses, so the seed determines its requests.
    On several nodes, `replicas` are the nodes of its partitions. The first is the one at `addresses`.
    """

    def __init__(self, addresses, seed, scenario, trace, replicas=None):
        self.random = random.Random(f"{seed}/{scenario}")
        self.origin = f"seed {seed}, {scenario}"
        self.clock = Clock()
        self.addresses, self.trace, self.replicas = addresses, trace, replicas
        self.prefix = f"diff-{uuid.uuid4().hex[:10]}-"
        self.connections, self.symbols, self.topics, self.groups = {}, [], [], []
        self.differences, self.request_count, self.barrier_count = [], 0, 0

    def topic_name(self, name):
        """Returns a name that no other run uses. The topic is deleted at the end."""
        self.topics.append(self.prefix + name)
        return self.topics[-1]

    def group_name(self, name):
        self.groups.append(self.prefix + name)
        return self.groups[-1]

    def symbol(self, label, values):
        """Returns a symbol for `values` by side. Later comparisons replace these values with the symbol."""
        self.symbols.append(Symbol(label, values))
        return self.symbols[-1]

    def connect(self, name="main"):
        """Returns a connection by side. A blocking request needs a separate connection."""
        if name not in self.connections:
            self.connections[name] = {side: wire.Connection(side, self.addresses[side]) for side in SIDES}
        return self.connections[name]

    def send(self, api, version, case, connection="main", **fields):
        fields = wire.in_version(wire.schema(api + "Request"), version, fields)
        exchange = Exchange(api, version, case, fields, self.connect(connection))
        for side in SIDES:
            exchange.connections[side].send(api, version, fields)
        self.request_count += 1
        return exchange

    def receive(self, exchange):
        exchange.responses = {side: exchange.connections[side].receive(exchange.api, exchange.version) for side in SIDES}
        if exchange.kafka.get("connection") == "timed out":
            raise TimeoutError(f"{self.origin}: Kafka did not respond to {exchange.api} ({exchange.case})")
        return exchange

    def check(self, exchange, is_write, keep=lambda response: response):
        """Filters the responses with `keep` and records their differences. Raises Diverged if a write had different results."""
        request = compare.normalize(exchange.request, self.labeller(KAFKA))
        responses = {side: compare.normalize(keep(exchange.responses[side]), self.labeller(side)) for side in SIDES}
        found = compare.mismatches(responses[KAFKA], responses[DUOLOG])
        self.differences += [
            Difference(self.origin, exchange.api, exchange.version, exchange.case, request, responses, mismatch) for mismatch in found
        ]
        if self.trace:
            print(f"{exchange.api} v{exchange.version} ({exchange.case}) {compare.show(request)}")
            for side in SIDES if found else [KAFKA]:
                print(f"    {side if found else 'both'}: {compare.show(responses[side])}")
        if is_write and any(mismatch.changes_state for mismatch in found):
            raise Diverged
        return exchange.kafka

    def exchange(self, api, version, case, **fields):
        """Sends a request and receives both responses. Each side retries on CONCURRENT_TRANSACTIONS."""
        exchange = self.receive(self.send(api, version, case, **fields))
        for side, connection in exchange.connections.items():

            def is_final():
                if has_error(exchange.responses[side], CONCURRENT_TRANSACTIONS):
                    exchange.responses[side] = connection.call(api, version, **exchange.request)
                    return False
                return True

            self.wait_until(f"the end of a concurrent transaction on {side}", is_final)
        return exchange

    def read(self, api, version, case, keep=lambda response: response, **fields):
        """Sends a request that changes nothing, compares, and returns Kafka's response."""
        return self.check(self.exchange(api, version, case, **fields), is_write=False, keep=keep)

    def write(self, api, version, case, **fields):
        """As `read`, for a request that may change state."""
        exchange = self.exchange(api, version, case, **fields)
        if api == "Produce" and is_not_leader(exchange.responses[DUOLOG]):
            # A client retries this code. Duolog responds with it to the first batch after a sequence gap.
            self.check(exchange, is_write=False)
            exchange.case += ", sent again"
            exchange.responses[DUOLOG] = exchange.connections[DUOLOG].call(api, version, **exchange.request)
        return self.check(exchange, is_write=True)

    def query(self, api, version, **fields):
        """Returns the responses by side without comparing them."""
        return {side: self.connect()[side].call(api, version, **fields) for side in SIDES}

    def episode(self):
        """A part of a scenario with independent state. The scenario continues if this part diverges."""
        return contextlib.suppress(Diverged)

    def labeller(self, side):
        def label(name, value):
            if isinstance(value, Symbol):
                return repr(value)
            if isinstance(value, str) and value.startswith(self.prefix):
                return value.removeprefix(self.prefix)
            if isinstance(value, int) and name.endswith(("timestamp", "log_append_time_ms", "start_time_ms")):
                return self.clock.label(value)
            if name in ("topic_id", "producer_id", "member_id", "leader"):
                return next((repr(symbol) for symbol in self.symbols if symbol.values.get(side) == value), value)
            return value

        return label

    def wait_until(self, what, condition):
        deadline = time.monotonic() + wire.TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.origin}: {what} did not happen within {wire.TIMEOUT_S} s")
            time.sleep(0.01)

    def await_metadata(self):
        """Waits until Kafka's broker has applied every change that its controller has acknowledged.

        The broker applies changes in order, so a later change of a config serves as a barrier. Two are needed: the broker shows
        a batch of changes before it has applied all of them.
        """
        kafka = self.connect()[KAFKA]
        resource = {"resource_type": GROUP_RESOURCE, "resource_name": self.prefix + "barrier"}

        def shown():
            response = kafka.call("DescribeConfigs", 4, resources=[resource | {"configuration_keys": [BARRIER_CONFIG]}])
            return response["results"][0]["configs"][0]["value"]

        for _ in range(2):
            self.barrier_count += 1
            value = str(BARRIER_MIN + self.barrier_count)
            kafka.call("AlterConfigs", 2, resources=[resource | {"configs": [{"name": BARRIER_CONFIG, "value": value}]}])
            self.wait_until("the metadata barrier", lambda: shown() == value)

    def close(self):
        for connections in self.connections.values():
            for connection in connections.values():
                connection.close()
        if self.groups:
            self.query("DeleteGroups", 2, groups_names=self.groups)
        if self.topics:
            self.query("DeleteTopics", 5, topic_names=sorted(set(self.topics)), timeout_ms=30_000)
        barrier = {"resource_type": GROUP_RESOURCE, "resource_name": self.prefix + "barrier", "configs": []}
        self.connect()[KAFKA].call("AlterConfigs", 2, resources=[barrier])
        for connection in self.connect().values():
            connection.close()

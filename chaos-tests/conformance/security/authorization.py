"""Authorization scenarios: users with different ACLs call every API.

A user's ACLs cover the names that begin with `mine`. Each request also names resources that begin with `other`, and missing ones of
both kinds. At the end the super user compares the state, which detects a denied request that took effect.
"""
import functools
import itertools
import uuid

import raw
import wire
from batches import Batch, Record
from raw import CLUSTER, DENY, GROUP, PREFIXED, TOPIC, TRANSACTIONAL_ID, Operation
from subjects import log, share
from values import DUOLOG, KAFKA, SIDES

TYPES = {"topics": TOPIC, "groups": GROUP, "transactional ids": TRANSACTIONAL_ID, "the cluster": CLUSTER}
GRANTS = {
    "no ACL": [],
    **{operation.name: [(operation, kind) for kind in TYPES.values()] for operation in Operation},
    **{f"ALL on {name}": [(Operation.ALL, kind)] for name, kind in TYPES.items()},
    **{f"ALL but on {name}": [(Operation.ALL, other) for other in TYPES.values() if other != kind] for name, kind in TYPES.items()},
}
# These APIs need no permission, and logins.py sends them.
SASL_APIS = {"SaslHandshake", "SaslAuthenticate"}
# Fields in which the brokers differ for a super user too. The other differential scenarios compare most of these.
OWN_VALUES = {"cluster_id", "leader_epoch", "transaction_start_time_ms", "coordinator_epoch", "heartbeat_interval_ms"}
# Only the presence of these fields is compared.
OWN_LISTS = {"configs", "members"}
TOPIC_CONFIG, BROKER_CONFIG, GROUP_CONFIG = 2, 4, 32
WAIT = {"timeout_ms": log.TIMEOUT_MS}


def outline(value, prefix):
    """Returns a response without the brokers' own values, and without the resources of other scenarios."""
    def is_ours(item):
        names = [item.get(field) for field in ("name", "topic", "group_id", "transactional_id", "resource_name")] if isinstance(item, dict) else []
        return all(not name or name.isdigit() or name.startswith(prefix) or name == "__cluster_metadata" for name in names)

    if isinstance(value, dict):
        return {name: bool(item) if name in OWN_LISTS else outline(item, prefix) for name, item in value.items() if name not in OWN_VALUES}
    return [outline(item, prefix) for item in value if is_ours(item)] if isinstance(value, list) else value


def only(*names):
    """Returns a function that keeps the error codes of a response, and the named fields."""
    def keep(value):
        if isinstance(value, dict):
            kept_fields = ("error_code", "connection", *names)
            return {name: keep(item) for name, item in value.items() if name in kept_fields}
        return [keep(item) for item in value] if isinstance(value, list) else value

    return keep


def without_items_after_error(response):
    return {"error_code": response["error_code"]} if response.get("error_code") else response


def batch(session, **fields):
    return Batch([Record(0, session.clock.at(0), None, b"value")], **fields)


def grant(session, user, grants, prefix):
    creations = [raw.acl(user, operation, kind, *(["kafka-cluster"] if kind == CLUSTER else [prefix, PREFIXED])) for operation, kind in grants]
    if creations:
        session.change("CreateAcls", 3, "valid", creations=creations)


class Trial:
    """One user and the resources that it accesses. A topic, a group and a transactional id share each name."""

    def __init__(self, session, role):
        self.session, self.role, self.user = session, role, session.new_user("user")
        self.mine, self.other = self.existing = [session.topic_name(name) for name in ("mine", "other")]
        self.missing = [name + "-missing" for name in self.existing]
        self.names = self.existing + self.missing
        self.ids = {name: log.create(session, name)[0].topic_id for name in self.existing}
        self.ids |= {name: uuid.uuid4() for name in self.missing}
        self.modern = {session.group_name(name): topic for name, topic in [("mine-a", self.mine), ("mine-b", self.other), ("other-a", self.mine)]}
        self.producers = {}
        for name in self.existing:
            session.groups.append(name)
            session.write("Produce", 9, "valid", acks=-1, topic_data=self.records([name]), **WAIT)
            session.write("OffsetCommit", 8, "valid", group_id=name, topics=self.offsets(self.existing, 1))
            self.init_producer(name)
        for group, topic in self.modern.items():
            session.query("ConsumerGroupHeartbeat", 1, **self.joining(group, [topic]))
            session.wait_until("an assignment", lambda: self.is_assigned(group))
        grant(session, self.user, GRANTS[role], self.mine)
        served = [{item["api_key"]: item for item in response["api_keys"]} for response in session.query("ApiVersions", 3, **self.software).values()]
        self.served = dict(zip(SIDES, served))

    software = {"client_software_name": "differential", "client_software_version": "1"}

    def init_producer(self, name):
        found = {}
        for side, connection in self.session.connect().items():

            def is_ready():
                connection.call("FindCoordinator", 3, key=name, key_type=1)
                found[side] = connection.call("InitProducerId", 1, transactional_id=name, transaction_timeout_ms=600_000)
                return found[side]["error_code"] == 0

            self.session.wait_until(f"the start of {side}'s transaction coordinator", is_ready)
        symbol = self.session.symbol(f"producer {len(self.producers)}", {side: found[side]["producer_id"] for side in SIDES})
        self.producers[name] = {"producer_id": symbol, "producer_epoch": 0}

    def is_assigned(self, group):
        self.session.query("ConsumerGroupHeartbeat", 1, **self.joining(group, [self.modern[group]]))
        responses = self.session.query("ConsumerGroupDescribe", 1, group_ids=[group]).values()
        return all(response["groups"][0]["members"][0]["assignment"]["topic_partitions"] for response in responses)

    @staticmethod
    def joining(group, topics):
        return {"group_id": group, "member_id": "member", "member_epoch": 0, "rebalance_timeout_ms": 60_000, "subscribed_topic_names": topics,
                "topic_partitions": []}

    def records(self, names, **fields):
        data = [{"index": 0, "records": batch(self.session, **fields)}]
        return [{"name": name, "topic_id": self.ids[name], "partition_data": data} for name in names]

    def offsets(self, names, offset):
        return self.topics("partitions", [{"partition_index": 0, "committed_offset": offset, "committed_metadata": ""}], names=names)

    def topics(self, field, partitions, key="name", names=None):
        return [{key: name, field: partitions} for name in names or self.names]

    def send(self, api, case="mixed", versions=None, keep=None, **fields):
        """Sends a request as the user: in `versions`, or in the oldest and the newest that both brokers have."""
        request = wire.schema(api + "Request")
        ranges = [served[request.API_KEY] for served in self.served.values()]
        newest = min(request.max_version, *(item["max_version"] for item in ranges))
        versions = versions or sorted({max(item["min_version"] for item in ranges), newest})
        case = f"{self.role}: {case.replace(self.session.prefix, '')}"
        for version in versions:
            self.session.read(api, version, case, keep or self.outline, connection=self.user, **fields)

    def outline(self, response):
        return outline(response, self.session.prefix)

    def read_topics(self):
        flags = {"allow_auto_topic_creation": False, "include_topic_authorized_operations": True, "include_cluster_authorized_operations": True}
        self.send("Metadata", versions=[4, 8, 13], topics=[{"name": name} for name in self.names], **flags)
        self.send("Metadata", "by id", [12], topics=[{"name": None, "topic_id": self.ids[name]} for name in self.names], **flags)
        self.send("Metadata", "all", [1, 13], topics=None, **flags)
        self.send("DescribeTopicPartitions", topics=[{"name": name} for name in self.names], response_partition_limit=2000, cursor=None)
        self.send("DescribeTopicPartitions", "all", topics=[], response_partition_limit=2000, cursor=None)
        partition = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}
        topics = [{"topic": name, "topic_id": self.ids[name], "partitions": [partition]} for name in self.names]
        self.send("Fetch", versions=[4, 12, 18], max_wait_ms=0, min_bytes=0, topics=topics, forgotten_topics_data=[])
        self.send("ListOffsets", replica_id=-1, topics=self.topics("partitions", [{"partition_index": 0, "timestamp": log.LATEST}]), **WAIT)
        self.send("OffsetForLeaderEpoch", keep=only("topics", "topic", "partitions"), replica_id=-1,
                  topics=self.topics("partitions", [{"partition": 0, "leader_epoch": 0}], "topic"))
        self.send("DescribeProducers", topics=self.topics("partition_indexes", [0]))

    def use_groups(self):
        for kind in (0, 1):
            self.send("FindCoordinator", f"type {kind}", [6], key_type=kind, coordinator_keys=self.names)
            for name in self.existing:
                self.send("FindCoordinator", f"type {kind}, {name}", [3], key=name, key_type=kind)
        self.send("ListGroups", states_filter=[], types_filter=[])
        self.send("DescribeGroups", versions=[0, 5, 6], groups=self.names, include_authorized_operations=True)
        self.send("ConsumerGroupDescribe", group_ids=[*self.modern, *self.missing], include_authorized_operations=True)
        for case, topics in {"mixed": self.topics("partition_indexes", [0]), "all topics": None}.items():
            self.send("OffsetFetch", case, [9], groups=[{"group_id": group, "member_id": None, "topics": topics} for group in self.names])
            for group in self.names:
                self.send("OffsetFetch", f"{case}, {group}", [1, 7] if topics else [2], group_id=group, topics=topics)
        for group in self.names:
            member = {"group_id": group, "member_id": "stranger"}
            self.send("JoinGroup", group, **member, session_timeout_ms=30_000, rebalance_timeout_ms=30_000, protocol_type="consumer",
                      protocols=[{"name": "range", "metadata": b""}])
            self.send("SyncGroup", group, **member, generation_id=1, protocol_type="consumer", protocol_name="range", assignments=[])
            self.send("Heartbeat", group, **member, generation_id=1)
            self.send("LeaveGroup", group, keep=only("members"), **member, members=[{"member_id": "stranger"}])
            self.send("OffsetDelete", group, group_id=group, topics=self.topics("partitions", [{"partition_index": 0}]))
        for group in self.existing:
            self.send("OffsetCommit", group, group_id=group, topics=self.offsets(self.names, 2))
        for group, topics in itertools.product(self.modern, ([self.mine], self.existing, self.missing[:1], self.missing[1:])):
            self.send("ConsumerGroupHeartbeat", f"{group} subscribes to {topics}", [1], only(), **self.joining(group, topics))

    def use_share_groups(self):
        session, groups = self.session, {}
        for name, topic in [("mine-s", self.mine), ("mine-t", self.other), ("other-s", self.mine)]:
            group = share.Group(session, name, [log.Partition(topic, self.ids[topic], 0)])
            group.join("member")
            groups[group.id] = group
        self.send("ShareGroupDescribe", keep=only("groups", "group_id", "authorized_operations"), group_ids=[*groups, *self.missing],
                  include_authorized_operations=True)
        codes = only("groups", "group_id", "responses", "topics", "topic_name", "topic_id", "partitions", "acknowledge_error_code")
        for case, topics in {"mixed": self.topics("partitions", [0], "topic_name"), "all topics": None}.items():
            self.send("DescribeShareGroupOffsets", case, keep=codes, groups=[{"group_id": name, "topics": topics} for name in groups])
        for name, group in groups.items():
            ids, own = {"group_id": name, "member_id": "member"}, group.partitions[0].topic

            def partitions(*batches):
                return [{"topic_id": self.ids[own], "partitions": [{"partition_index": 0, "acknowledgement_batches": list(batches)}]}]

            fetch = ids | share.FETCH | {"max_wait_ms": share.WAIT_MS}
            self.send("ShareFetch", name, [2], codes, **fetch, share_session_epoch=0, topics=partitions())
            accepting = partitions(share.batch(0, 0, share.ACCEPT))
            self.send("ShareFetch", f"acknowledging, {name}", [1], codes, **ids, **share.FETCH, share_session_epoch=1, topics=accepting)
            self.send("ShareAcknowledge", name, [2], codes, **ids, share_session_epoch=share.CLOSE, topics=accepting)
            for topics in ([own], [own, self.missing[0]], [own, self.missing[1]]):
                self.send(share.HEARTBEAT, f"{name} subscribes to {topics}", keep=only(), **ids, member_epoch=0, subscribed_topic_names=topics)
            group.leave("member")
            starts = self.topics("partitions", [{"partition_index": 0, "start_offset": 0}], "topic_name")
            self.send("AlterShareGroupOffsets", name, keep=codes, group_id=name, topics=starts)
            self.send("DeleteShareGroupOffsets", name, keep=codes, group_id=name, topics=[{"topic_name": topic} for topic in self.names])

    def use_transactions(self):
        for name, producer in self.producers.items():
            ids = {"transactional_id": name} | producer
            for topics in (self.names, [self.mine]):
                fields = ids | {"topics": self.topics("partitions", [0], names=topics)}
                self.send("AddPartitionsToTxn", f"{name}, {len(topics)} topics", [0, 3], **{f"v3_and_below_{key}": fields[key] for key in fields})
            self.send("Produce", f"transaction {name}", [9], only("responses", "name", "partition_responses"), transactional_id=name, acks=-1,
                      **WAIT, topic_data=self.records(self.names, flags=0x10, base_sequence=0, **producer))
            for group in self.existing:
                self.send("AddOffsetsToTxn", f"{name}, group {group}", **ids, group_id=group)
                self.send("TxnOffsetCommit", f"{name}, group {group}", [0, 3], **ids, group_id=group, topics=self.offsets(self.names, 3))
        self.send("ListTransactions", state_filters=[], producer_id_filters=[])
        self.send("DescribeTransactions", transactional_ids=self.names)
        for name, producer in self.producers.items():
            self.send("EndTxn", name, [0, 4], transactional_id=name, **producer, committed=False)
        self.session.wait_until("the markers", self.has_no_open_transaction)
        marker = {"producer_id": 10**9, "producer_epoch": 0, "transaction_result": False, "coordinator_epoch": 0}
        self.send("WriteTxnMarkers", markers=[marker | {"topics": self.topics("partition_indexes", [0], names=self.missing)}])
        for name in (None, *self.existing):
            self.send("InitProducerId", str(name), keep=only(), transactional_id=name, transaction_timeout_ms=60_000)

    def has_no_open_transaction(self):
        responses = self.session.query("DescribeTransactions", 0, transactional_ids=self.existing).values()
        return all(not item["transaction_state"].startswith("Prepare") for response in responses for item in response["transaction_states"])

    def use_configs(self):
        for kind in (TOPIC_CONFIG, GROUP_CONFIG, BROKER_CONFIG):
            names = ["0"] if kind == BROKER_CONFIG else self.names
            resources = [{"resource_type": kind, "resource_name": name, "configuration_keys": None} for name in names]
            self.send("DescribeConfigs", f"type {kind}", resources=resources)
        self.send("ListConfigResources", versions=[1], resource_types=[TOPIC_CONFIG])
        # The cluster's value is invalid, so that it never reaches other scenarios.
        changes = {TOPIC_CONFIG: ("retention.ms", "1000000000"), GROUP_CONFIG: ("consumer.session.timeout.ms", "50000"),
                   BROKER_CONFIG: ("log.retention.ms", "text")}
        for api, extra in {"AlterConfigs": {}, "IncrementalAlterConfigs": {"config_operation": 0}}.items():
            for kind, (config, value) in changes.items():
                resources = [{"resource_type": kind, "resource_name": name, "configs": [{"name": config, "value": value} | extra]}
                             for name in ([""] if kind == BROKER_CONFIG else self.names)]
                self.send(api, f"type {kind}", resources=resources)

    def use_cluster(self):
        self.send("ApiVersions", keep=only(), **self.software)
        self.send("DescribeCluster", include_cluster_authorized_operations=True)
        self.send("DescribeQuorum", keep=only(), topics=[{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}])
        self.send("DescribeLogDirs", keep=only("results", "topics", "name"), topics=self.topics("partitions", [0], "topic", self.existing))
        self.send("ElectLeaders", topic_partitions=self.topics("partitions", [0], "topic"), **WAIT)
        self.send("AlterPartitionReassignments", topics=self.topics("partitions", [{"partition_index": 0, "replicas": [0]}]), **WAIT)
        self.send("ListPartitionReassignments", topics=None, **WAIT)
        name = self.session.prefix + "third"
        self.send("DescribeAcls", **raw.acl_filter(self.user, self.mine) | {"resource_type_filter": TOPIC})
        self.send("CreateAcls", creations=[raw.acl(name, Operation.READ, TOPIC, topic) for topic in self.existing])
        self.send("DeleteAcls", filters=[raw.acl_filter(name, self.mine)])
        self.send("DescribeUserScramCredentials", keep=without_items_after_error, users=[{"name": self.user}, {"name": name}])
        self.send("AlterUserScramCredentials", deletions=[{"name": name + "-missing", "mechanism": 1}], upsertions=[raw.credential(name, name)])
        self.send("DescribeClientQuotas", components=[{"entity_type": "user", "match_type": 0, "match": name}])
        self.send("AlterClientQuotas", entries=[raw.quota({"user": name}, producer_byte_rate=1000)])

    def change_topics(self):
        self.send("Produce", versions=[3, 12, 13], acks=-1, topic_data=self.records(self.names), **WAIT)
        self.send("DeleteRecords", topics=self.topics("partitions", [{"partition_index": 0, "offset": 1}]), **WAIT)
        self.send("CreatePartitions", topics=[{"name": name, "count": 2, "assignments": None} for name in self.names], **WAIT)
        for version in (2, 7):
            new = [self.session.topic_name(f"{name}-new-{version}") for name in ("mine", "other")]
            self.send("CreateTopics", versions=[version], keep=only("topics", "name", "num_partitions", "topic_config_error_code"),
                      topics=[log.new_topic(name) for name in self.existing + new], **WAIT)
        self.compare_state()
        self.send("DeleteGroups", groups_names=self.names)
        self.send("DeleteTopics", "by id", [6], topics=[{"name": None, "topic_id": self.ids[name]} for name in self.names], **WAIT)
        self.send("DeleteTopics", "by name", [1, 6], only("responses", "name"), topic_names=self.missing + new,
                  topics=[{"name": name} for name in self.missing + new], **WAIT)
        self.compare_state()

        def is_denied(response):
            return {"topics": [{"name": topic["name"], "is_denied": topic["error_code"] == 29} for topic in response["topics"]]}

        automatic = [{"name": self.session.topic_name(f"{name}-automatic")} for name in ("mine", "other")]
        self.send("Metadata", "creating", [12], is_denied, topics=automatic, allow_auto_topic_creation=True)

    def compare_state(self):
        self.session.await_metadata()
        third = self.session.prefix + "third"
        read = functools.partial(self.session.read, case=f"{self.role}: afterwards", keep=self.outline)
        read("Metadata", 9, topics=None)
        for timestamp in (log.EARLIEST, log.LATEST):
            read("ListOffsets", 1, topics=self.topics("partitions", [{"partition_index": 0, "timestamp": timestamp}]))
        read("DescribeConfigs", 4, keep=only("results", "resource_name", "configs", "name", "value"),
             resources=[{"resource_type": TOPIC_CONFIG, "resource_name": name, "configuration_keys": ["retention.ms"]} for name in self.existing])
        read("OffsetFetch", 8, groups=[{"group_id": group, "topics": self.topics("partition_indexes", [0])} for group in self.existing])
        read("DescribeTransactions", 0, transactional_ids=self.names, keep=only("transaction_states", "transactional_id", "producer_epoch"))
        read("DescribeAcls", 3, **raw.acl_filter(third))
        read("DescribeUserScramCredentials", 0, users=[{"name": third}])
        read("DescribeClientQuotas", 1, components=[{"entity_type": "user", "match_type": 0, "match": third}])


def every_api(role, session):
    trial = Trial(session, role)
    for step in (trial.read_topics, trial.use_groups, trial.use_share_groups, trial.use_transactions, trial.use_configs, trial.use_cluster,
                 trial.change_topics):
        step()
    sent = {wire.schema(api + "Request").API_KEY for api in session.apis | SASL_APIS}
    assert not (untried := set(trial.served[DUOLOG]) - sent), f"authorization.py does not send the APIs with the keys {untried}"


SCENARIOS = {role: functools.partial(every_api, role) for role in GRANTS}


def fetch_session(session):
    """The ACLs change while a fetch session is open. In the end another user takes it over."""
    reader, stranger = session.new_user("reader"), session.new_user("stranger")
    kept, revoked, granted = partitions = [log.create(session, session.topic_name(name))[0] for name in ("kept", "revoked", "granted")]

    def allow(*allowed):
        session.change("DeleteAcls", 3, "valid", filters=[raw.acl_filter(reader)])
        session.change("CreateAcls", 3, "valid", creations=[raw.acl(reader, Operation.READ, TOPIC, item.topic) for item in allowed])

    def keep(response):
        return outline(response, session.prefix) | {"session_id": bool(response.get("session_id"))}

    for version in (12, 18):
        session_id, epochs = 0, itertools.count()

        def fetch(case, user=reader, named=()):
            topics = [{"topic": item.topic, "topic_id": item.topic_id,
                       "partitions": [{"partition": 0, "fetch_offset": item.end, "partition_max_bytes": 10_000}]} for item in named]
            exchange = session.exchange("Fetch", version, case, connection=user, max_wait_ms=0, min_bytes=0, session_id=session_id,
                                        session_epoch=next(epochs), topics=topics, forgotten_topics_data=[])
            session.check(exchange, is_write=False, keep=keep)
            return exchange.responses

        allow(kept, revoked)
        session_id = session.symbol("session", {side: response["session_id"] for side, response in fetch("opening", named=partitions).items()})
        assert session_id.on(KAFKA), "Kafka has opened no session"
        fetch("nothing new")
        for partition in partitions:
            log.produce(session, partition, batch(session), "valid", 9)
        fetch("new records")
        allow(kept, granted)
        fetch("after the ACLs have changed")
        fetch("at the end of each partition", named=partitions)
        fetch("another user", stranger)


def patterns(session):
    """Wildcards, hosts, denials and the operations that imply others, as Metadata reports them."""
    user, topic = session.new_user("user"), session.topic_name("topic")
    log.create(session, topic)
    rule = functools.partial(raw.acl, user, resource_type=TOPIC, name=topic)
    everything = rule(Operation.ALL)
    cases = {
        **{f"{operation.name} denied": [everything, rule(operation, permission=DENY)] for operation in Operation},
        "READ allowed and denied": [rule(Operation.READ), rule(Operation.READ, permission=DENY)],
        "every topic": [rule(Operation.READ, name="*")],
        "the prefix *": [rule(Operation.READ, name="*", pattern=PREFIXED)],
        "a shorter literal name": [rule(Operation.READ, name=topic[:-1])],
        "a longer prefix": [rule(Operation.READ, name=topic + "s", pattern=PREFIXED)],
        "a denied prefix": [everything, rule(Operation.WRITE, name=session.prefix, pattern=PREFIXED, permission=DENY)],
        "every topic denied": [everything, rule(Operation.WRITE, name="*", permission=DENY)],
        "this host": [rule(Operation.WRITE, host="127.0.0.1")],
        "another host": [rule(Operation.WRITE, host="192.0.2.7")],
        "another host denied": [everything, rule(Operation.ALL, host="192.0.2.7", permission=DENY)],
        "this range": [rule(Operation.WRITE, host="127.9.9.9/8")],
        "this range denied": [everything, rule(Operation.WRITE, host="127.0.0.0/8", permission=DENY)],
        "every IPv6 address denied": [everything, rule(Operation.WRITE, host="::/0", permission=DENY)],
        "every user": [raw.acl("*", Operation.WRITE, TOPIC, topic)],
        "every user denied": [everything, raw.acl("*", Operation.WRITE, TOPIC, topic, permission=DENY)],
    }
    for case, creations in cases.items():
        session.change("CreateAcls", 3, case, creations=creations)
        session.read("Metadata", 12, case, only("topics", "topic_authorized_operations"), connection=user, topics=[{"name": topic}],
                     allow_auto_topic_creation=False, include_topic_authorized_operations=True)
        session.read("InitProducerId", 1, case, only(), connection=user, transactional_id=None, transaction_timeout_ms=60_000)
        session.query("DeleteAcls", 3, filters=[raw.acl_filter(user), raw.acl_filter("*", topic)])

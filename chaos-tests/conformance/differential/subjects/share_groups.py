"""Share groups (KIP-932): membership, start offsets, conflicts with other types of group, and configs."""
from session import GROUP_RESOURCE

from . import log, offsets
from .configs import BOOLEANS
from .share import HEARTBEAT, LEAVE, Group, without_epochs

# Values around the limits. They are only validated.
CONFIGS = {
    "share.auto.offset.reset": ["earliest", "LATEST", "none", "by_duration", "by_duration:P1DT2.5S", "by_duration:-PT1H", "by_duration:1h", ""],
    "share.isolation.level": ["read_committed", "READ_COMMITTED", ""],
    "share.delivery.count.limit": [1, 2, 10, 11, "text"],
    "share.record.lock.duration.ms": [0, 14_999, 15_000, 60_000, 60_001],
    "share.partition.max.record.locks": [99, 100, 4000, 4001],
    "share.session.timeout.ms": [0, 44_999, 45_000, 60_000, 60_001],
    "share.heartbeat.interval.ms": [0, 4999, 5000, 15_000, 15_001],
    "share.assignment.interval.ms": [-2, 0, 15_000, 15_001],
    "share.renew.acknowledge.enable": BOOLEANS,
    "errors.deadletterqueue.copy.record.enable": BOOLEANS,
    "errors.deadletterqueue.topic.name": ["", "dlq.missing", "no-prefix", "__internal"],
}


def administer(session):
    for episode in (membership, start_offsets, other_types, validate_configs):
        with session.episode():
            episode(session)


def new_group(session, name, partition_count):
    return Group(session, name, log.create(session, session.topic_name(name), partition_count))


def describe(group, case):
    def keep(response):
        """Kafka's choice among balanced assignments depends on hash order, so only their sizes are compared.

        With more members than partitions, the sizes depend on it too, unless every partition gets the same number of members.
        In Kafka 4.4.0, that order follows from the topic's random id.
        """
        found = without_epochs(response)["groups"][0]
        sizes = [len(topic["partitions"]) for member in found["members"] for topic in member.pop("assignment")["topic_partitions"]]
        are_sizes_fixed = len(sizes) < len(group.partitions) or len(sizes) % len(group.partitions) == 0
        return found | {"sizes": sorted(sizes) if are_sizes_fixed else None}

    session = group.session
    session.read("ShareGroupDescribe", 1, case, keep, group_ids=[group.id], include_authorized_operations=session.random.random() < 0.5)
    for types in ([], ["Share"], ["consumer", "classic"]):
        session.read("ListGroups", 5, f"{case}, types {types}", types_filter=types,
                     keep=lambda response: {"groups": [item for item in response["groups"] if item["group_id"] == group.id]})


def membership(session):
    random = session.random
    group = new_group(session, "members", random.randint(1, 5))
    topic = group.partitions[0].topic
    describe(group, "unknown share group")
    for epoch in (1, LEAVE):
        session.read(HEARTBEAT, 1, "unknown group", group_id=group.id, member_id="stranger", member_epoch=epoch)
    for number in range(6):
        if len(group.epochs) > 1 and random.random() < 0.3:
            group.leave(random.choice(list(group.epochs)))
            group.settle()
        else:
            group.join(f"member-{number}")
        describe(group, "with members")
    wrong_heartbeats(group)
    group.alter_offsets("with members", {0: 0})
    session.write("DeleteShareGroupOffsets", 0, "with members", group_id=group.id, topics=[{"topic_name": topic}])
    session.write("DeleteGroups", 2, "share group with members", groups_names=[group.id])
    group.add_partition()
    group.settle()
    describe(group, "after the topic grew")
    for member in list(group.epochs):
        group.leave(member)
    describe(group, "empty share group")
    session.write("DeleteGroups", random.randint(0, 2), "empty share group", groups_names=[group.id])
    describe(group, "deleted share group")
    group.describe_offsets("deleted group")


def wrong_heartbeats(group):
    member, epoch = group.session.random.choice(list(group.epochs.items()))
    joining = {"group_id": group.id, "member_id": "stranger", "member_epoch": 0, "subscribed_topic_names": [group.partitions[0].topic]}
    cases = {
        "nothing changed": {"member_id": member, "member_epoch": epoch, "subscribed_topic_names": None},
        "all fields": {"member_id": member, "member_epoch": epoch},
        "joining again": {"member_id": member},
        "future epoch": {"member_id": member, "member_epoch": 1000},
        "unknown member": {"member_epoch": 1},
        "unknown member leaves": {"member_epoch": LEAVE},
        "epoch below -1": {"member_epoch": -2},
        "empty group id": {"group_id": ""},
        "empty member id": {"member_id": ""},
        "long member id": {"member_id": "m" * 37},
        "empty rack": {"rack_id": ""},
        "no subscription": {"subscribed_topic_names": None},
        "empty subscription": {"subscribed_topic_names": []},
    }
    for case, fields in cases.items():
        exchange = group.session.exchange(HEARTBEAT, 1, case, **joining | fields)
        group.session.check(exchange, True, lambda response: without_epochs(response) | {"assignment": bool(response.get("assignment"))})


def start_offsets(session):
    group = new_group(session, "offsets", 2)
    topic, missing, unused = group.partitions[0].topic, session.topic_name("missing"), log.create(session, session.topic_name("unused"))[0].topic
    log.produce(session, group.partitions[0], log.random_batch(session, 4), "valid", acks=-1)

    def describe_offsets(case):
        group.describe_offsets(f"{case}, all topics")
        group.describe_offsets(f"{case}, named topic", [{"topic_name": topic, "partitions": [0, 1]}])

    def delete(case, *topics):
        session.write("DeleteShareGroupOffsets", 0, case, group_id=group.id, topics=[{"topic_name": name} for name in topics])

    describe_offsets("unknown group")
    delete("unknown group", topic)
    group.alter_offsets("unknown group", {0: session.random.randint(0, 4)})
    describe(group, "created by a reset")
    describe_offsets("after a reset")
    group.join("member")
    group.leave("member")
    describe_offsets("after an assignment")
    group.describe_offsets("no topics", [])
    group.describe_offsets("unknown topic", [{"topic_name": missing, "partitions": [0]}])
    group.alter_offsets("unknown topic", {0: 0}, missing)
    group.alter_offsets("unknown partition", {0: 1, 9: 0})
    describe_offsets("after a partial reset")
    delete("no topics")
    delete("mixed", topic, missing, unused)
    describe_offsets("after the deletion")
    delete("again", topic)
    for api in ("AlterShareGroupOffsets", "DeleteShareGroupOffsets"):
        session.read(api, 0, "empty group id", group_id="", topics=[])
    session.read("ShareGroupDescribe", 1, "empty group id", group_ids=[""])


def other_types(session):
    group = new_group(session, "share", 1)
    partition, case = group.partitions[0], "share group"
    joining = {"member_id": "stranger", "member_epoch": 0, "subscribed_topic_names": [partition.topic]}
    group.join("member")
    group.leave("member")
    session.read("ConsumerGroupDescribe", 1, case, group_ids=[group.id])
    for version in (5, 6):
        session.read("DescribeGroups", version, case, groups=[group.id])
    session.read("OffsetFetch", 9, case, groups=[{"group_id": group.id, "member_id": None, "topics": None}])
    session.read("Heartbeat", 4, case, group_id=group.id, member_id="stranger", generation_id=1)
    session.read("OffsetDelete", 0, case, group_id=group.id, topics=[{"name": partition.topic, "partitions": [{"partition_index": 0}]}])
    session.write("ConsumerGroupHeartbeat", 1, case, group_id=group.id, **joining, rebalance_timeout_ms=60_000, topic_partitions=[])
    session.write("JoinGroup", 9, case, group_id=group.id, member_id="", session_timeout_ms=30_000, rebalance_timeout_ms=30_000,
                  protocol_type="consumer", protocols=[{"name": "range", "metadata": b""}])
    offsets.commit_offset(session, group.id, partition, case, 9)

    group, case = Group(session, "classic", group.partitions), "consumer group"
    offsets.commit_offset(session, group.id, partition, "valid")
    describe(group, case)
    group.describe_offsets(case)
    session.write(HEARTBEAT, 1, case, group_id=group.id, **joining)
    group.alter_offsets(case, {0: 0})
    session.write("DeleteShareGroupOffsets", 0, case, group_id=group.id, topics=[{"topic_name": partition.topic}])


def validate_configs(session):
    resource = {"resource_type": GROUP_RESOURCE, "resource_name": session.prefix + "configs"}
    session.read("DescribeConfigs", 4, "share group defaults", resources=[resource | {"configuration_keys": list(CONFIGS)}])
    for name, values in CONFIGS.items():
        for value in values:
            resources = [resource | {"configs": [{"name": name, "value": str(value)}]}]
            session.read("AlterConfigs", 2, f"{name}={value}", resources=resources, validate_only=True)

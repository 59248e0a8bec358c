"""The consumer protocol (KIP-848): up to three members join, reconcile and leave, with invalid requests in every state.

The members choose `range`, whose result follows from their ids. Kafka's `uniform` depends on hash order. The target
assignment is computed without delay, so that no response depends on time.
"""
from dataclasses import dataclass, field

from session import GROUP_RESOURCE

from . import log, offsets

HEARTBEAT = "ConsumerGroupHeartbeat"
LEAVE, STATIC_LEAVE = -1, -2
CONFIGS = {"consumer.assignment.interval.ms": "0", "consumer.session.timeout.ms": "60000"}


@dataclass(eq=False)
class Member:
    id: str
    instance_id: str | None
    epoch: int = 0
    assigned: list = field(default_factory=list)
    owned: list = field(default_factory=list)


def reconcile(session):
    group = Group(session)
    try:
        group.describe("before the first join")
        session.read(HEARTBEAT, 1, "unknown group", group_id=group.id, member_id="stranger", member_epoch=1)
        group.add_member()
        for _ in range(25):
            group.change()
            group.probe()
        while group.members:
            group.leave(group.members[-1])
        group.describe("Empty")
        offsets.commit_offset(session, group.id, group.partitions[0], "no member, Empty")
        session.write("DeleteGroups", session.random.randint(0, 2), "Empty consumer group", groups_names=[group.id])
        group.describe("deleted")
    finally:
        for member in group.members:
            session.query(HEARTBEAT, 1, **group.ids(member), member_epoch=LEAVE)


class Group:
    def __init__(self, session):
        self.session, self.random = session, session.random
        self.partitions = log.create(session, session.topic_name("t"), 5)
        self.topic, self.topic_id = self.partitions[0].topic, self.partitions[0].topic_id
        self.id = session.group_name("g")
        self.members, self.member_count = [], 0
        configs = [{"name": name, "value": value} for name, value in CONFIGS.items()]
        resource = {"resource_type": GROUP_RESOURCE, "resource_name": self.id, "configs": configs}
        session.write("AlterConfigs", 2, "group configs", resources=[resource])
        session.await_metadata()

    def ids(self, member):
        return {"group_id": self.id, "member_id": member.id, "instance_id": member.instance_id}

    def all_fields(self, member):
        owned = [{"topic_id": self.topic_id, "partitions": member.owned}] if member.owned else []
        return self.ids(member) | {
            "member_epoch": member.epoch, "rebalance_timeout_ms": 120_000, "subscribed_topic_names": [self.topic],
            "server_assignor": "range", "topic_partitions": owned,
        }

    def heartbeat(self, member, case, fields):
        exchange = self.session.exchange(HEARTBEAT, self.random.randint(0, 1), case, **fields)
        response = self.session.check(exchange, is_write=True, keep=with_sorted_partitions)
        member.epoch = response["member_epoch"]
        if response["assignment"] is not None:
            member.assigned = sorted(index for topic in response["assignment"]["topic_partitions"] for index in topic["partitions"])
            member.owned = sorted({*member.owned, *member.assigned})

    def new_member(self, instance_id):
        self.member_count += 1
        return Member(f"member-{self.member_count:02}", instance_id)

    def change(self):
        member = self.random.choice(self.members)
        changes = [self.beat, self.revoke, self.revoke, self.revoke]
        changes += [lambda _: self.add_member()] * 2 * (len(self.members) < 3)
        changes += [self.leave] * (len(self.members) > 1) + [self.restart] * (member.instance_id is not None)
        self.random.choice(changes)(member)

    def add_member(self):
        self.join(self.new_member(self.random.choice([None, None, f"instance-{self.member_count:02}"])), "join")

    def join(self, member, case):
        self.members.append(member)
        self.heartbeat(member, case, self.all_fields(member))

    def beat(self, member):
        self.heartbeat(member, "nothing changed", self.ids(member) | {"member_epoch": member.epoch})

    def revoke(self, member):
        member.owned = member.assigned
        self.heartbeat(member, "owns its assignment", self.all_fields(member))

    def leave(self, member):
        self.heartbeat(member, "leave", self.ids(member) | {"member_epoch": LEAVE})
        self.members.remove(member)

    def restart(self, member):
        self.heartbeat(member, "static leave", self.ids(member) | {"member_epoch": STATIC_LEAVE})
        self.members.remove(member)
        self.join(self.new_member(member.instance_id), "static successor")
        self.session.read(HEARTBEAT, 1, "replaced static member", **self.ids(member), member_epoch=1)

    def describe(self, case):
        version, operations = self.random.randint(0, 1), self.random.random() < 0.5
        self.session.read("ConsumerGroupDescribe", version, case, keep=with_sorted_partitions, group_ids=[self.id],
                          include_authorized_operations=operations)

    def probe(self):
        session, member = self.session, self.random.choice(self.members)
        self.describe("with members")
        self.wrong_heartbeat(member)
        case, epoch = self.random.choice([("current epoch", member.epoch), ("older epoch", member.epoch - 1), ("future epoch", 1000)])
        version = self.random.choice([8, 9, 9, 9])
        offsets.commit_offset(
            session, self.id, self.random.choice(self.partitions), case, version, member_id=member.id, generation_id_or_member_epoch=epoch
        )
        session.read("OffsetFetch", 9, case, groups=[{"group_id": self.id, "member_id": member.id, "member_epoch": epoch, "topics": None}])
        topics = [{"name": self.topic, "partitions": [{"partition_index": 0}]}]
        api, version, fields = self.random.choice([
            ("DescribeGroups", self.random.randint(0, 6), {"groups": [self.id]}),
            ("DeleteGroups", 2, {"groups_names": [self.id]}),
            ("OffsetDelete", 0, {"group_id": self.id, "topics": topics}),
            ("Heartbeat", 4, {"group_id": self.id, "member_id": member.id, "generation_id": member.epoch}),
        ])
        session.read(api, version, "consumer group with members", **fields)
        listed = session.receive(session.send("ListGroups", 5, "consumer groups", types_filter=["Consumer"]))
        session.check(listed, False, lambda response: {"groups": [item for item in response["groups"] if item["group_id"] == self.id]})

    def wrong_heartbeat(self, member):
        joining = self.all_fields(Member("stranger", None))
        cases = [
            ("unknown member", joining | {"member_epoch": 1}),
            ("unknown member leaves", joining | {"member_epoch": LEAVE}),
            ("future epoch", self.all_fields(member) | {"member_epoch": 1000}),
            ("empty member id", joining | {"member_id": ""}),
            ("empty instance id", joining | {"instance_id": ""}),
            ("empty rack", joining | {"rack_id": ""}),
            ("no rebalance timeout", joining | {"rebalance_timeout_ms": -1}),
            ("no subscription", joining | {"subscribed_topic_names": None}),
            ("no list of partitions", joining | {"topic_partitions": None}),
            ("static leave without instance id", joining | {"member_epoch": STATIC_LEAVE}),
            ("epoch below -2", joining | {"member_epoch": -3}),
            ("unknown assignor", joining | {"server_assignor": "unknown"}),
            ("look-ahead", joining | {"subscribed_topic_regex": "(?=a)a"}),
        ]
        cases += [("instance id in use", joining | {"instance_id": member.instance_id})] * 3 * (member.instance_id is not None)
        case, fields = self.random.choice(cases)
        self.session.write(HEARTBEAT, 1, case, **fields)


def with_sorted_partitions(value):
    """An assignment is a set, which Kafka lists in hash order."""
    if isinstance(value, list):
        return [with_sorted_partitions(item) for item in value]
    if isinstance(value, dict):
        return {name: sorted(item) if name == "partitions" else with_sorted_partitions(item) for name, item in value.items()}
    return value

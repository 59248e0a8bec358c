"""The classic group protocol: rebalances of up to three members, with invalid requests in every state.

Kafka picks the leader's successor and breaks ties between protocols by hash order. The scenario avoids both situations.
"""
import struct
from dataclasses import dataclass

from values import SIDES, Symbol

from . import log, offsets

SESSION_TIMEOUT_MS = 120_000  # No member expires during a scenario.
MEMBER_ID_REQUIRED = 79


@dataclass(eq=False)
class Member:
    name: str
    version: int
    instance_id: str | None
    protocols: list
    id: object = ""
    user_data: bytes = b""


def await_coordinator(session):
    """Waits until the brokers allocate producer ids and have loaded their group coordinators."""
    groups = [f"warm-up-{number}" for number in range(200)]  # Enough to reach every partition of __consumer_offsets.
    for side, connection in session.connect().items():

        def is_ready():
            connection.call("FindCoordinator", 3, key=groups[0])
            described = connection.call("DescribeGroups", 5, groups=groups)["groups"]
            producer = connection.call("InitProducerId", 1, transactional_id=None, transaction_timeout_ms=60_000)
            return all(item["error_code"] == 0 for item in [*described, producer])

        session.wait_until(f"the start of {side}'s coordinators", is_ready)
        connection.close()


def rebalance(session):
    group = Group(session)
    try:
        group.probe("before the first join")
        for _ in range(5):
            group.change()
        while group.members:
            group.leave(group.members[-1])
        group.probe("Empty")
        session.write("DeleteGroups", session.random.randint(0, 2), "Empty", groups_names=[group.id])
        offsets.inspect_group(session, group.id, case="deleted")
    finally:
        group.remove_members()


class Group:
    """The first of `members` is the leader."""

    def __init__(self, session):
        self.session, self.random = session, session.random
        self.partition = log.create(session, session.topic_name("t"))[0]
        self.id = session.group_name("g")
        self.protocol_type = self.random.choice(["consumer", "consumer", "connect"])
        self.members, self.member_count, self.generation, self.protocol = [], 0, 0, "range"

    def change(self):
        if not self.members or len(self.members) < 3 and self.random.random() < 0.5:
            return self.add_member()
        member = self.random.choice(self.members)
        changes = [self.rejoin, self.change_metadata]
        changes += [self.restart] * 2 * (member.instance_id is not None)
        changes += [self.leave] * (member is not self.members[0] or len(self.members) <= 2)
        return self.random.choice(changes)(member)

    def add_member(self):
        self.member_count += 1
        name, version = f"member {self.member_count}", self.random.randint(0, 9)
        instance_id = f"instance-{self.member_count}" if version >= 5 and self.random.random() < 0.6 else None
        member = Member(name, version, instance_id, self.random.choice([["range"], ["sticky", "range"]]))
        if version >= 4 and instance_id is None:
            self.finish_joins({member: self.send_join(member, "first join")})
        self.members.append(member)
        self.join(member, "new member")

    def rejoin(self, member):
        self.join(member, "leader rejoins" if member is self.members[0] else "follower rejoins")

    def change_metadata(self, member):
        member.user_data += b"+"
        self.join(member, "changed metadata")

    def restart(self, member):
        old_id, member.id = member.id, ""
        member.name += "'"
        self.join(member, "static leader restarts" if member is self.members[0] else "static follower restarts")
        self.session.read("Heartbeat", self.random.randint(3, 4), "replaced static member", **self.identity(member) | {"member_id": old_id})

    def leave(self, member):
        version = self.random.randint(0 if member.instance_id is None else 3, 5)
        by_instance = member.instance_id is not None and self.random.random() < 0.5
        item = {"member_id": "" if by_instance else member.id, "group_instance_id": member.instance_id}
        case = "by instance id" if by_instance else "valid"
        self.session.write("LeaveGroup", version, case, group_id=self.id, member_id=member.id, members=[item])
        self.members.remove(member)
        if self.members:
            self.complete_rebalance({}, "after a member left")

    def join(self, member, case):
        """Sends a join and, if it starts a rebalance, takes the group through it."""
        exchange = self.send_join(member, case)
        for side in SIDES:
            self.session.wait_until(f"the join on {side}", lambda: exchange.connections[side].has_response() or self.is_preparing(side))
        if len(self.members) > 1 and any(self.is_preparing(side) for side in SIDES):
            self.session.write("Heartbeat", 4, case, **self.identity(next(other for other in self.members if other is not member)))
            return self.complete_rebalance({member: exchange}, case)
        self.finish_joins({member: exchange})
        return self.sync(case)

    def is_preparing(self, side):
        described = self.session.connect()[side].call("DescribeGroups", 5, groups=[self.id])
        return described["groups"][0]["group_state"] == "PreparingRebalance"

    def complete_rebalance(self, joins, case):
        self.probe("PreparingRebalance")
        joins |= {member: self.send_join(member, case) for member in self.members if member not in joins}
        self.finish_joins(joins)
        self.probe("CompletingRebalance")
        self.sync(case)

    def join_fields(self, member):
        topic = self.partition.topic.encode()
        subscription = struct.pack(f">hih{len(topic)}si", 0, 1, len(topic), topic, len(member.user_data)) + member.user_data
        return {
            "group_id": self.id, "session_timeout_ms": SESSION_TIMEOUT_MS, "rebalance_timeout_ms": SESSION_TIMEOUT_MS,
            "member_id": member.id, "group_instance_id": member.instance_id, "protocol_type": self.protocol_type,
            "protocols": [{"name": name, "metadata": subscription} for name in member.protocols],
        }

    def send_join(self, member, case):
        return self.session.send("JoinGroup", member.version, case, connection=member.name, **self.join_fields(member))

    def finish_joins(self, joins):
        # The leader's response names the other members, so every id must be known before the first comparison.
        for member, exchange in joins.items():
            ids = {side: response.get("member_id") for side, response in self.session.receive(exchange).responses.items()}
            if member.id == "" and all(ids.values()):
                member.id = self.session.symbol(member.name, ids)
        for exchange in joins.values():
            response = self.session.check(exchange, is_write=True)
            if response["error_code"] != MEMBER_ID_REQUIRED:
                self.generation, self.protocol = response["generation_id"], response["protocol_name"]

    def identity(self, member):
        return {"group_id": self.id, "generation_id": self.generation, "member_id": member.id, "group_instance_id": member.instance_id}

    def send_sync(self, member, case, assignments=(), **fields):
        fields = self.identity(member) | {"protocol_type": self.protocol_type, "protocol_name": self.protocol} | fields
        version = fields.pop("version", None) or self.random.randint(0, 5)
        return self.session.send("SyncGroup", version, case, connection=member.name, assignments=list(assignments), **fields)

    def sync(self, case):
        leader, *followers = self.members
        assigned = [member for member in self.members if self.random.random() < 0.9]
        # An assignment of the consumer protocol without partitions; its user data identifies the member.
        assignments = [{"member_id": member.id, "assignment": struct.pack(">hii", 0, 0, 2) + self.random.randbytes(2)} for member in assigned]
        exchanges = [self.send_sync(member, case) for member in followers] + [self.send_sync(leader, case, assignments)]
        for exchange in exchanges:
            self.session.check(self.session.receive(exchange), is_write=True)
        self.probe("Stable")

    def probe(self, state):
        """Sends requests that neither block nor change the membership."""
        probes = [self.heartbeat, self.commit, self.bad_sync, self.bad_join, self.bad_leave, self.inspect, self.delete]
        for probe in self.random.sample(probes, 3):
            probe(state)

    def choose_identity(self, may_be_valid):
        """Returns a case and fields for `identity`. A wrong identity is wrong in every version from 3 on."""
        known = [member for member in self.members if isinstance(member.id, Symbol)]
        stranger = {"group_id": self.id, "generation_id": self.generation, "member_id": "stranger", "group_instance_id": None}
        choices = [("unknown member", stranger), ("unknown group", stranger | {"group_id": self.id + "-unknown"})]
        if known:
            member = self.random.choice(known)
            valid = self.identity(member)
            choices += [("valid", valid)] * 3 * may_be_valid + [
                ("old generation", valid | {"generation_id": self.generation - 1}),
                ("future generation", valid | {"generation_id": self.generation + 1}),
                ("unknown instance id", valid | {"group_instance_id": "stranger"}),
            ]
            if member.instance_id is not None:
                choices.append(("instance id of another member", valid | {"member_id": "stranger"}))
        return self.random.choice(choices)

    def heartbeat(self, state):
        case, fields = self.choose_identity(may_be_valid=True)
        if self.random.random() < 0.1:
            case, fields = "empty group id", fields | {"group_id": ""}
        self.session.read("Heartbeat", self.random.randint(0, 4), f"{case}, {state}", **fields)

    def commit(self, state):
        case, fields = self.choose_identity(may_be_valid=True)
        if self.random.random() < 0.2:
            case, fields = "no member", {"group_id": self.id, "generation_id": -1, "member_id": ""}
        fields["generation_id_or_member_epoch"] = fields.pop("generation_id")
        item = {"committed_offset": 0, "committed_metadata": f"{case}, {state}"}
        offsets.commit_offset(self.session, fields.pop("group_id"), self.partition, f"{case}, {state}", item=item, **fields)
        offsets.fetch_offsets(self.session, self.id, None, state)

    def bad_sync(self, state):
        case, fields = self.choose_identity(may_be_valid=state != "CompletingRebalance")
        if case == "valid" and self.random.random() < 0.5:
            case, fields = "wrong protocol", fields | {self.random.choice(["protocol_type", "protocol_name"]): "other"}
        fields = {"protocol_type": self.protocol_type, "protocol_name": self.protocol, "assignments": []} | fields
        self.session.read("SyncGroup", self.random.randint(3, 5), f"{case}, {state}", **fields)

    def bad_join(self, state):
        choices = [
            ("unknown member", {"member_id": "stranger"}),
            ("empty group id", {"group_id": ""}),
            ("session time-out too short", {"session_timeout_ms": 5_999}),
            ("session time-out too long", {"session_timeout_ms": 1_800_001}),
            ("no protocols", {"protocols": []}),
            ("empty protocol type", {"protocol_type": ""}),
        ]
        if self.members:
            choices += [
                ("other protocol type", {"protocol_type": "other"}),
                ("no common protocol", {"protocols": [{"name": "other", "metadata": b""}]}),
            ]
        case, fields = self.random.choice(choices)
        fields = self.join_fields(Member("stranger", 0, None, ["range"])) | fields
        self.session.write("JoinGroup", self.random.randint(0, 9), f"{case}, {state}", **fields)

    def bad_leave(self, state):
        case, group, item = self.random.choice([
            ("unknown member", self.id, {"member_id": "stranger"}),
            ("unknown instance id", self.id, {"member_id": "", "group_instance_id": "stranger"}),
            ("unknown group", self.id + "-unknown", {"member_id": "stranger"}),
            ("empty group id", "", {"member_id": "stranger"}),
            *[("instance id of another member", self.id, {"member_id": "stranger", "group_instance_id": member.instance_id})
              for member in self.members if member.instance_id is not None and isinstance(member.id, Symbol)],
        ])
        self.session.write("LeaveGroup", self.random.randint(0, 5), f"{case}, {state}", group_id=group, member_id="stranger", members=[item])

    def inspect(self, state):
        # A member whose first join is still pending has no symbol yet.
        if all(isinstance(member.id, Symbol) for member in self.members):
            offsets.inspect_group(self.session, self.id, case=state)

    def delete(self, state):
        offsets.delete_offset(self.session, self.id, self.partition, f"{self.protocol_type} group, {state}")
        case, group = self.random.choice([("unknown group", self.id + "-unknown"), ("empty group id", "")] + [(state, self.id)] * 3)
        self.session.write("DeleteGroups", self.random.randint(0, 2), case, groups_names=[group])

    def remove_members(self):
        """Empties the group after a divergence, so that it can be deleted."""
        for connection in self.session.connect().values():
            connection.close()
            members = connection.call("DescribeGroups", 5, groups=[self.id])["groups"][0]["members"]
            if members:
                connection.call("LeaveGroup", 3, group_id=self.id, members=[{"member_id": item["member_id"]} for item in members])

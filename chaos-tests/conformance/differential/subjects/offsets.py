"""OffsetCommit, OffsetFetch and OffsetDelete for a group without members."""
from . import log


def commit_and_fetch(session):
    partitions = log.create(session, session.topic_name("t"), 2)
    log.produce(session, partitions[0], log.random_batch(session, 4), "valid")
    group = session.group_name("g")
    steps = [commit] * 5 + [fetch] * 5 + [delete_offset, inspect_group]
    for _ in range(30):
        session.random.choice(steps)(session, group, session.random.choice(partitions))
    if session.random.random() < 0.5:
        session.write("DeleteGroups", session.random.randint(0, 2), "group without members", groups_names=[group])
        case = "after the group was deleted"
    else:
        session.write("DeleteTopics", 5, "valid", topic_names=[partitions[0].topic], timeout_ms=log.TIMEOUT_MS)
        session.await_metadata()
        log.create(session, partitions[0].topic, 2)
        case = "after the topic was recreated"
    fetch_offsets(session, group, None, case)
    fetch_offsets(session, group, [{"name": partitions[0].topic, "partition_indexes": [0, 1]}], case)


def commit_offset(session, group, partition, case, version=None, item=None, **fields):
    item = {"partition_index": partition.index, "committed_offset": partition.end, "committed_metadata": ""} | (item or {})
    fields = {"generation_id_or_member_epoch": -1, "member_id": ""} | fields
    topics = [{"name": partition.topic, "partitions": [item]}]
    session.write("OffsetCommit", version or session.random.randint(2, 9), case, group_id=group, topics=topics, **fields)


def fetch_offsets(session, group, topics, case, version=None):
    """`topics` None means all."""
    version = version or session.random.randint(2 if topics is None else 1, 9)
    session.read("OffsetFetch", version, case, group_id=group, topics=topics, groups=[{"group_id": group, "topics": topics}],
                 require_stable=session.random.random() < 0.5)


def choose_partition(session, partition):
    return session.random.choice([
        *[("", partition)] * 8,
        (", unknown partition", log.Partition(partition.topic, None, 9)),
        (", negative partition", log.Partition(partition.topic, None, -1)),
        (", unknown topic", log.Partition(partition.topic + "-unknown", None, 0)),
    ])


def commit(session, group, partition):
    random = session.random
    case, item, fields = random.choice([
        *[("inside the log", {"committed_offset": random.randint(0, partition.end)}, {})] * 3,
        ("beyond the log end", {"committed_offset": partition.end + random.choice([1, 2**40])}, {}),
        ("negative offset", {"committed_offset": random.choice([-1, -7])}, {}),
        ("with metadata", {"committed_metadata": random.choice(["note", "заметка", "m" * 4096])}, {}),
        ("null metadata", {"committed_metadata": None}, {}),
        ("metadata too long", {"committed_metadata": "m" * 4097}, {}),
        ("4096 characters of metadata in more bytes", {"committed_metadata": "я" * 4096}, {}),
        ("future leader epoch", {"committed_leader_epoch": 1000}, {"version": random.randint(6, 9)}),
        ("retention time", {}, {"version": random.randint(2, 4), "retention_time_ms": 86_400_000}),
        ("generation without member", {}, {"generation_id_or_member_epoch": random.randint(0, 1)}),
        ("member without generation", {}, {"member_id": "stranger"}),
        ("unknown member", {}, {"member_id": "stranger", "generation_id_or_member_epoch": 1}),
        ("instance id without member", {}, {"version": random.randint(7, 9), "group_instance_id": "instance"}),
    ])
    suffix, partition = choose_partition(session, partition)
    commit_offset(session, group, partition, case + suffix, item=item, **fields)


def fetch(session, group, partition):
    suffix, partition = choose_partition(session, partition)
    topics = [{"name": partition.topic, "partition_indexes": [partition.index]}]
    case, group, topics = session.random.choice([
        *[("one partition" + suffix, group, topics)] * 3,
        *[("all topics", group, None)] * 2,
        ("no topics", group, []),
        ("unknown group" + suffix, group + "-unknown", topics),
        ("empty group id" + suffix, "", topics),
    ])
    fetch_offsets(session, group, topics, case)


def delete_offset(session, group, partition, case="group without members"):
    suffix, partition = choose_partition(session, partition)
    case, group = session.random.choice([*[(case, group)] * 6, ("unknown group", group + "-unknown"), ("empty group id", "")])
    topics = [{"name": partition.topic, "partitions": [{"partition_index": partition.index}]}]
    session.write("OffsetDelete", 0, case + suffix, group_id=group, topics=topics)


def inspect_group(session, group, _partition=None, case="group without members"):
    random = session.random
    session.read("DescribeGroups", random.randint(0, 6), case, groups=[group], include_authorized_operations=random.random() < 0.2)
    states = random.choice([[], [], ["Stable"], ["empty", "PreparingRebalance"], ["Unknown"]])
    types = random.choice([[], [], ["classic"], ["Classic"], ["consumer"]])
    exchange = session.receive(session.send("ListGroups", random.randint(0, 5), case, states_filter=states, types_filter=types))
    session.check(exchange, is_write=False, keep=lambda response: response | {
        "groups": [item for item in response.get("groups", []) if item["group_id"] == group]})

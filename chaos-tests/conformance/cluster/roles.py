"""Requests to each role of a node: leader, follower, coordinator or none. The clusters may give a role to different nodes."""
from clusters import DEBUGGING_REPLICA, GROUPS, NODES, STABLE_END, TOPIC, TRANSACTION
from session import Exchange
from subjects import log
from subjects.configs import DELETE
from values import SIDES, Symbol

TOPIC_RESOURCE, BROKER_RESOURCE, GROUP_RESOURCE = 2, 4, 32


def without(*names):
    """Returns a filter that removes fields at every depth."""
    def keep(value):
        if isinstance(value, dict):
            return {name: keep(item) for name, item in value.items() if name not in names}
        return [keep(item) for item in value] if isinstance(value, list) else value

    return keep


def others(clusters, holders):
    """Returns a running node without the role, by side."""
    return {side: next(node for node in clusters.live if node != holders[side]) for side in SIDES}


def sessions(clusters):
    for node in clusters.live:
        yield describe_cluster(clusters, node)
        yield remove_settings(clusters.session(f"node {node}", node), node)
    for index in NODES:
        found = {side: clusters.topic(side)["partitions"][index] for side in SIDES}
        leaders, epochs = ({side: found[side][name] for side in SIDES} for name in ("leader_id", "leader_epoch"))
        partition = log.Partition(TOPIC, clusters.topic_id, index, Symbol("leader epoch", epochs))
        yield read_partition(clusters.session("leader", leaders), partition)
        follower = read_partition(clusters.session("follower", others(clusters, leaders)), partition)
        log.produce(follower, partition, log.random_batch(follower), "rejected", version=9)
        log.delete_records(follower, partition, 1, "rejected")
        yield follower
    yield from ask_coordinators(clusters)
    yield list_everything(clusters)


def describe_cluster(clusters, node):
    def keep(response):
        """Any running node may be the controller, or replace a dead leader."""
        if "controller_id" in response:
            response["controller_id"] = response["controller_id"] in clusters.live
        response.get("brokers", []).sort(key=lambda broker: broker.get("node_id", broker.get("broker_id")))
        for partition in (partition for topic in response.get("topics", []) for partition in topic["partitions"]):
            partition["isr_nodes"].sort()
            if partition["partition_index"] not in clusters.live:
                partition["leader_id"] = partition["leader_id"] in clusters.live
        return without("cluster_id")(response)

    session = clusters.session(f"node {node}", node)
    for version in range(14):
        session.read("Metadata", version, "valid", keep, topics=[{"name": TOPIC}])
    for version, with_fenced in ((0, False), (1, False), (2, False), (2, True)):
        session.read("DescribeCluster", version, f"with fenced brokers: {with_fenced}", keep, include_fenced_brokers=with_fenced)
    session.read("DescribeTopicPartitions", 0, "valid", keep, topics=[{"name": TOPIC}], cursor=None)
    session.read("DescribeLogDirs", 3, "valid", without("log_dir"), topics=[{"topic": TOPIC, "partitions": list(NODES)}])
    session.read("ListPartitionReassignments", 0, "valid", topics=None)
    partitions = [{"topic": TOPIC, "partitions": list(NODES)}]
    for election_type, case in enumerate(("preferred", "unclean")):
        session.read("ElectLeaders", 2, case, election_type=election_type, topic_partitions=partitions, timeout_ms=log.TIMEOUT_MS)
    for factor in (2, 3, 4):
        topic = log.new_topic("absent", replication_factor=factor)
        session.read("CreateTopics", 4, f"factor {factor}", topics=[topic], timeout_ms=log.TIMEOUT_MS, validate_only=True)
    return session


def remove_settings(session, node):
    """Declarative tools remove settings that were never set, and ACLs of a cluster without authorization."""
    for kind, name, key in (
        (TOPIC_RESOURCE, TOPIC, "message.format.version"), (GROUP_RESOURCE, GROUPS[0], "share.auto.offset.reset"),
        (BROKER_RESOURCE, "", "log.cleaner.threads"), (BROKER_RESOURCE, str(node), "leader.replication.throttled.rate"),
    ):
        resource = {"resource_type": kind, "resource_name": name, "configs": [{"name": key, "config_operation": DELETE, "value": None}]}
        session.read("IncrementalAlterConfigs", 1, f"deleting {key}", resources=[resource])
    for kind in ("user", "client-id", "ip"):
        for key in ("request_percentage", "controller_mutation_rate", "connection_creation_rate", "no_such_quota"):
            entry = {"entity": [{"entity_type": kind, "entity_name": None}], "ops": [{"key": key, "remove": True}]}
            session.read("AlterClientQuotas", 1, f"removing {key} of {kind}", entries=[entry])
    any_acl = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
    session.read("DescribeAcls", 3, "without authorization", **any_acl)
    session.read("DeleteAcls", 3, "without authorization", filters=[any_acl])
    return session


def read_partition(session, partition):
    keep, with_epoch = without("coordinator_epoch", "current_leader"), {"current_leader_epoch": partition.leader_epoch}
    session.read("DescribeProducers", 0, "valid", keep, topics=[{"name": TOPIC, "partition_indexes": [partition.index]}])
    for isolation in (0, 1):
        fields = {"keep": keep, "isolation_level": isolation}
        for version in (4, 10, 11, 12, 13, 18):
            log.fetch(session, partition, 0, "with the leader epoch", version, with_epoch, **fields)
            log.fetch(session, partition, 0, "without a leader epoch", version, **fields)
        log.fetch(session, partition, STABLE_END + 1, "at the end", 12, with_epoch, **fields)
        log.fetch(session, partition, STABLE_END + 2, "beyond the end", 12, with_epoch, **fields)
        for version in (4, 14):
            log.fetch(session, partition, 0, "debugging replica", version, replica_id=DEBUGGING_REPLICA, **fields)
    for replica_id in (-1, DEBUGGING_REPLICA):
        for timestamp in (log.EARLIEST, log.LATEST, log.MAX_TIMESTAMP, session.clock.at(1)):
            topic = {"name": TOPIC, "partitions": [{"partition_index": partition.index, "timestamp": timestamp}]}
            session.read("ListOffsets", 7, f"replica {replica_id}", replica_id=replica_id, topics=[topic])
        topic = {"topic": TOPIC, "partitions": [{"partition": partition.index, "leader_epoch": partition.leader_epoch}]}
        session.read("OffsetForLeaderEpoch", 4, f"replica {replica_id}", replica_id=replica_id, topics=[topic])
    return session


def ask_coordinators(clusters):
    def both_roles(key_type, key):
        holders = {side: clusters.call(side, 0, "FindCoordinator", 3, key_type=key_type, key=key)["node_id"] for side in SIDES}
        assert set(holders.values()) <= set(clusters.live), f"the coordinators of {key} are {holders}"
        return clusters.session("coordinator", holders), clusters.session("not the coordinator", others(clusters, holders))

    def sorted_partitions(response):
        for topic in response["transaction_states"][0]["topics"]:
            topic["partitions"].sort()
        return response

    for group in GROUPS:
        for session in both_roles(0, group):
            session.read("DescribeGroups", 5, "valid", groups=[group])
            session.read("OffsetFetch", 7, "valid", group_id=group, topics=None)
            session.read("Heartbeat", 4, "unknown member", group_id=group, member_id="nobody")
            yield session
    for session in both_roles(1, TRANSACTION):
        session.read("DescribeTransactions", 0, "valid", sorted_partitions, transactional_ids=[TRANSACTION])
        yield session


def list_everything(clusters):
    """Admin clients join the lists of all nodes."""
    session = clusters.session("all nodes")
    for api, version, name, count in (("ListGroups", 5, "groups", len(GROUPS)), ("ListTransactions", 0, "transaction_states", 1)):
        joined = {side: {name: [item for node in clusters.live for item in clusters.call(side, node, api, version)[name]]} for side in SIDES}
        listed = session.check(Exchange(api, version, "valid", {}, {}, joined), is_write=False)
        assert len(listed[name]) == count, listed
    return session

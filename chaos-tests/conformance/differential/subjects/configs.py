"""Topic configs: DescribeConfigs, AlterConfigs, IncrementalAlterConfigs, and the configs of CreateTopics."""
from . import log

TOPIC_RESOURCE = 2
SET, DELETE, APPEND, SUBTRACT = range(4)

# Values around the limits of each type. They are only validated, never applied.
NUMBERS = ["-3", "-2", "-1", "0", "1", "3", "4", "1048575", "2147483647", "2147483648", "9223372036854775807", "9223372036854775808",
           " 2000000 ", "+2000000", "2e6", "2000000.0", "0x200000", "", "text"]
LEVELS = ["-131073", "-131072", "-2", "-1", "0", "1", "9", "10", "17", "18", "22", "23", "", "text"]
RATIOS = ["-0.1", "0", "1", "1.1", ".5", "5e-1", " 0.5 ", "0.5d", "", "text"]
BOOLEANS = ["true", "false", "TRUE", "False", " false ", "1", "yes", ""]
REPLICAS = ["", "*", "0:1", "0:1,1:2", "0:1, 1:2", "0:1,0:1", "*,0:1", "0", "a:b"]

# Every topic config of Kafka 4.4.0: ordinary values, and the values to validate.
CONFIGS = {
    "cleanup.policy": (["delete", "compact"], ["delete", "compact,delete", " delete ", "delete,delete", "Delete", "", "text"]),
    "compression.gzip.level": (["1", "9"], LEVELS),
    "compression.lz4.level": (["1", "17"], LEVELS),
    "compression.type": (["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"], ["none", "ZSTD", " lz4 ", "", "text"]),
    "compression.zstd.level": (["-5", "10"], LEVELS),
    "delete.retention.ms": (["0", "1000"], NUMBERS),
    "errors.deadletterqueue.group.enable": (["true", "false"], BOOLEANS),
    "file.delete.delay.ms": (["0", "1000"], NUMBERS),
    "flush.messages": (["1", "1000", "9223372036854775807"], NUMBERS),
    "flush.ms": (["0", "1000", "9223372036854775807"], NUMBERS),
    "follower.replication.throttled.replicas": (["*", "0:1,0:2"], REPLICAS),
    "index.interval.bytes": (["0", "8192"], NUMBERS),
    "leader.replication.throttled.replicas": (["*", "0:1,0:2"], REPLICAS),
    "local.retention.bytes": (["-2", "1000000"], NUMBERS),
    "local.retention.ms": (["-2", "60000"], NUMBERS),
    "max.compaction.lag.ms": (["1000", "86400000"], NUMBERS),
    "max.decompressed.message.bytes": (["1000", "10000000"], NUMBERS),
    "max.message.bytes": (["1000", "10000000", " 2000000 "], NUMBERS),
    "message.timestamp.after.max.ms": (["0", "9223372036854775807"], NUMBERS),
    "message.timestamp.before.max.ms": (["0", "86400000"], NUMBERS),
    "message.timestamp.type": (["CreateTime", "LogAppendTime"], ["createtime", " CreateTime ", "NoTimestampType", ""]),
    "min.cleanable.dirty.ratio": (["0.1", "1", "0.50"], RATIOS),
    "min.compaction.lag.ms": (["0", "60000"], NUMBERS),
    "min.insync.replicas": (["1", "2", "3"], NUMBERS),
    "preallocate": (["false", "FALSE"], BOOLEANS),
    "remote.copy.lag.bytes": (["-1", "1000"], NUMBERS),
    "remote.copy.lag.ms": (["0", "1000"], NUMBERS),
    "remote.log.copy.disable": (["true", "false"], BOOLEANS),
    "remote.log.delete.on.disable": (["true", "false"], BOOLEANS),
    # The Kafka broker has no tiered storage, so it rejects true.
    "remote.storage.enable": (["false"], [value for value in BOOLEANS if value.lower() != "true"]),
    "retention.bytes": (["-1", "1000000", "-5"], NUMBERS),
    "retention.ms": (["-1", "3600000", "+3600000"], NUMBERS),
    "segment.bytes": (["1048576", "100000000"], NUMBERS),
    "segment.index.bytes": (["1048576"], NUMBERS),
    "segment.jitter.ms": (["0", "1000"], NUMBERS),
    "segment.ms": (["60000", "86400000"], NUMBERS),
    "unclean.leader.election.enable": (["true", "false"], BOOLEANS),
}
LISTS = {"cleanup.policy": "delete", "leader.replication.throttled.replicas": "0:1", "follower.replication.throttled.replicas": "0:2"}


def resource(topic, **fields):
    return {"resource_type": TOPIC_RESOURCE, "resource_name": topic} | fields


def alter_incrementally(session, topic, changes, case, validate_only):
    """`changes` are (name, operation, value). Returns whether Kafka has accepted them."""
    configs = [{"name": name, "config_operation": operation, "value": value} for name, operation, value in changes]
    return alter(session, "IncrementalAlterConfigs", session.random.randint(0, 1), [resource(topic, configs=configs)], case,
                 validate_only)


def replace_all(session, topic, values, case, validate_only):
    """`values` are (name, value). Returns whether Kafka has accepted them."""
    configs = [{"name": name, "value": value} for name, value in values]
    return alter(session, "AlterConfigs", session.random.randint(0, 2), [resource(topic, configs=configs)], case, validate_only)


def alter(session, api, version, resources, case, validate_only):
    call = session.read if validate_only else session.write
    return call(api, version, case, resources=resources, validate_only=validate_only)["responses"][0]["error_code"] == 0


def describe(session, topic, keys, case, **fields):
    session.read("DescribeConfigs", session.random.randint(1, 4), case, resources=[resource(topic, configuration_keys=keys)], **fields)


def validate_values(session):
    random = session.random
    topic, absent = session.topic_name("t"), session.topic_name("absent")
    session.write("CreateTopics", random.randint(2, 4), "valid", topics=[log.new_topic(topic)], timeout_ms=log.TIMEOUT_MS)
    log.discover(session, topic)
    for name, (ordinary, unusual) in CONFIGS.items():
        value = random.choice(ordinary + unusual)
        case, variant = f"{name}={value}", random.randrange(4)
        if variant == 0:
            session.read("CreateTopics", random.randint(2, 4), case, topics=[log.new_topic(absent, configs={name: value})],
                         timeout_ms=log.TIMEOUT_MS, validate_only=True)
        elif variant == 1:
            replace_all(session, topic, [(name, value)], case, validate_only=True)
        else:
            alter_incrementally(session, topic, [(name, SET, value)], case, validate_only=True)
    for _ in range(3):
        validate_malformed(session, topic, absent)


def validate_malformed(session, topic, absent):
    valid = ("retention.ms", SET, "1000")
    case, topic, changes = session.random.choice([
        ("unknown config", topic, [("no.such.config", SET, "1")]),
        ("deleting an unknown config", topic, [("no.such.config", DELETE, None)]),
        ("config of brokers", topic, [("log.retention.ms", SET, "1000")]),
        ("config removed in Kafka 4", topic, [("message.format.version", SET, "3.0")]),
        ("null value", topic, [("retention.ms", SET, None)]),
        ("same config twice", topic, [valid, valid]),
        ("no configs", topic, []),
        ("unknown topic", absent, [valid]),
        ("empty topic name", "", [valid]),
        ("appending to a number", topic, [("retention.ms", APPEND, "1")]),
        ("subtracting from a number", topic, [("retention.ms", SUBTRACT, "1")]),
        ("min above max compaction lag", topic, [("min.compaction.lag.ms", SET, "9"), ("max.compaction.lag.ms", SET, "5")]),
        ("local above total retention", topic, [valid, ("local.retention.ms", SET, "2000")]),
    ])
    alter_incrementally(session, topic, changes, case, validate_only=True)
    if all(operation == SET for _, operation, _ in changes):
        values = [(name, value) for name, _, value in changes]
        replace_all(session, topic, values, case, validate_only=True)
        new = log.new_topic(absent) | {"configs": [{"name": name, "value": value} for name, value in values]}
        session.read("CreateTopics", session.random.randint(2, 4), case, topics=[new], timeout_ms=log.TIMEOUT_MS, validate_only=True)


def alter_and_describe(session):
    random = session.random
    topic = session.topic_name("t")

    def ordinary():
        name = random.choice(sorted(CONFIGS))
        return name, random.choice(CONFIGS[name][0])

    name, value = ordinary()
    # From version 5 on the response has the topic's configs; from version 7 on its id, which has no symbol yet.
    session.write("CreateTopics", random.randint(4, 6), f"{name}={value}", topics=[log.new_topic(topic, configs={name: value})],
                  timeout_ms=log.TIMEOUT_MS)
    log.discover(session, topic)
    describe(session, topic, None, "all configs")
    describe(session, topic, [name], "with synonyms", include_synonyms=True)
    describe(session, *random.choice([
        (topic, ["no.such.config"], "unknown config"), (topic, [], "no keys"),
        (topic + "-unknown", None, "unknown topic"), (topic + "/", None, "illegal topic name"),
    ]))
    touched = [name]
    for _ in range(5):
        (name, value), variant = ordinary(), random.choice(["set", "set", "set", "delete", "list", "replace"])
        operation, case = SET, f"{name}={value}"
        if variant == "delete":
            name, operation, value = random.choice(touched), DELETE, None
            case = f"deleting {name}"
        elif variant == "list":
            name, operation = random.choice(sorted(LISTS)), random.choice([APPEND, SUBTRACT])
            value = LISTS[name]
            case = f"{'appending' if operation == APPEND else 'subtracting'} {name}={value}"
        if variant == "replace":
            is_changed = replace_all(session, topic, [(name, value)], case, validate_only=False)
        else:
            is_changed = alter_incrementally(session, topic, [(name, operation, value)], case, validate_only=False)
        touched.append(name)
        if is_changed:
            session.await_metadata()
        describe(session, topic, sorted(set(touched)), "after a change")

"""Runs Kafka's admin tools against both clusters, and compares their exit codes and their output."""
import base64
import json
import re
import subprocess
from pathlib import Path

from clusters import GROUPS, LIMIT_S, NODES, STABLE_END, TOPIC, TRANSACTION, VICTIM
from harness import KAFKA_SH, ROOT
from harness.waits import wait_until
from session import Exchange
from values import KAFKA, SIDES

PACKAGE = "org.apache.kafka.tools."
CLASSES = {"kafka-configs": "kafka.admin.ConfigCommand"} | {f"kafka-{name}": PACKAGE + main for name, main in {
    "acls": "AclCommand", "broker-api-versions": "BrokerApiVersionsCommand", "cluster": "ClusterTool",
    "consumer-groups": "consumer.group.ConsumerGroupCommand", "get-offsets": "GetOffsetShell", "groups": "GroupsCommand",
    "leader-election": "LeaderElectionCommand", "log-dirs": "LogDirsCommand", "metadata-quorum": "MetadataQuorumCommand",
    "reassign-partitions": "reassign.ReassignPartitionsCommand", "topics": "TopicCommand", "transactions": "TransactionsCommand",
}.items()}


def lines(text):
    return [line for line in text.splitlines() if line.strip()]


def matching(pattern):
    """Returns a filter that keeps the groups of each match."""
    return lambda text: [" ".join(match.groups()) for match in re.finditer(pattern, text, re.M)]


def columns(*names):
    def keep(text):
        head, *rows = (line.split() for line in lines(text))
        return [" ".join(row[head.index(name)] for name in names) for row in rows]

    return keep


def partitions(text):
    """Any running node may replace a dead leader."""
    rows = re.findall(r"Partition: (\d+)\s+Leader: (\S+)\s+Replicas: (\S+)\s+Isr: (\S+)", text)
    return [f"{index}: {replicas}, in sync {sorted(isr.split(','))}, leader preferred {leader == replicas[0]}, in sync {leader in isr}"
            for index, leader, replicas, isr in rows]


def log_dirs(text):
    brokers = json.loads(lines(text)[-1])["brokers"]
    return [f"{broker['broker']} {partition}" for broker in brokers for partition in broker["logDirs"][0]["partitions"]]


def commands(clusters):
    """Yields a command, the filter of its output, and how many lines must remain of Kafka's. `@` is the bootstrap option."""
    live, count = len(clusters.live), len(NODES)
    degraded = count * (live < count)
    yield "kafka-topics @ --list --exclude-internal --topic " + TOPIC, lines, 1
    for option, rows in (("", count), ("--under-replicated-partitions", degraded), ("--at-min-isr-partitions", degraded),
                         ("--under-min-isr-partitions", 0), ("--unavailable-partitions", 0)):
        yield f"kafka-topics @ --describe --topic {TOPIC} {option}", partitions, rows
    yield f"kafka-topics @ --create --topic on-{live} --partitions 3 --replication-factor 3", lines, 1
    yield "kafka-broker-api-versions @", matching(r"\((id: .*)\) -> (.)"), live
    yield "kafka-cluster list-endpoints @", columns("ID", "STATE"), live
    yield "kafka-cluster list-endpoints @ --include-fenced-brokers", columns("ID", "STATE"), count
    yield "kafka-metadata-quorum @ describe --replication", columns("Status"), count
    yield f"kafka-log-dirs @ --describe --topic-list {TOPIC}", log_dirs, live * count
    yield "kafka-configs @ --describe --entity-type brokers", matching(r"^(Dynamic configs for broker \d+)"), live
    yield f"kafka-get-offsets @ --topic {TOPIC}", lines, count
    yield "kafka-groups @ --list", lines, 1 + len(GROUPS)
    yield "kafka-consumer-groups @ --list", lines, len(GROUPS)
    yield "kafka-consumer-groups @ --describe --all-groups", matching(r"^(group-.*)"), len(GROUPS) * count
    yield f"kafka-consumer-groups @ --reset-offsets --group {GROUPS[0]} --topic {TOPIC} --shift-by 1 --execute", lines, 1 + count
    yield "kafka-transactions @ list", columns("TransactionalId", "TransactionState"), 1
    yield f"kafka-transactions @ describe --transactional-id {TRANSACTION}", columns("ProducerEpoch", "TransactionState"), 1
    for node in clusters.live:
        yield f"kafka-transactions @ find-hanging --broker-id {node} --max-transaction-timeout 1", lines, 1
        yield (f"kafka-transactions @ describe-producers --broker-id {node} --topic {TOPIC} --partition 0",
               columns("LastSequence", "LastTimestamp", "CurrentTransactionStartOffset"), 1)
    outcome = matching(r"(Valid replica already elected|\w+Exception)")
    yield f"kafka-leader-election @ --election-type preferred --topic {TOPIC} --partition {VICTIM}", outcome, 1
    plan = [{"topic": TOPIC, "partition": index, "replicas": replicas} for index, replicas in enumerate(clusters.replicas)]
    Path("plan.json").write_text(json.dumps({"version": 1, "partitions": plan}))
    yield "kafka-reassign-partitions @ --list", lines, 1
    # The tool removes the throttles of every replica's node, and would wait for a dead one.
    verify = "--verify --reassignment-json-file plan.json" + " --preserve-throttles" * (live < count)
    yield f"kafka-reassign-partitions @ {verify}", matching(r"^(Reassignment of .*)"), count
    yield f"kafka-acls @ --add --deny-principal User:guest --topic {TOPIC}", matching(r"^Error.*(SecurityDisabledException)"), 1


def run(jvm, bootstrap, command, keep):
    name, *arguments = command.replace("@", f"--bootstrap-server {bootstrap}").split()
    print(CLASSES[name], *arguments, sep="\t", file=jvm.stdin, flush=True)
    exit_code, encoded = jvm.stdout.readline().split(" ")
    text = base64.b64decode(encoded).decode()
    with open("tools.log", "a") as log:
        print("$", name, *arguments, f"\n{text}exit code {exit_code}", file=log)
    return {"exit_code": int(exit_code), "lines": sorted(" ".join(line.split()) for line in (keep(text) if text else []))}


def verify_replicas(bootstrap, side):
    """This tool never exits, so it has its own JVM. It reports no lag once it has compared every record on all replicas."""
    command = [KAFKA_SH, "tool", PACKAGE + "ReplicaVerificationTool", "--broker-list", bootstrap, "--topics-include", TOPIC,
               "--time", "-2", "--report-interval-ms", "0"]
    path, verified = Path(f"replica-verification-{side}.log"), rf"max lag is 0 for partition \S+ at offset {STABLE_END + 1} "
    with path.open("w") as log, subprocess.Popen(command, stdout=log) as tool:
        try:
            wait_until(f"verified replicas in {path}", lambda: re.search(verified, path.read_text()), LIMIT_S)
        finally:
            tool.kill()
    assert "match" not in path.read_text(), f"the replicas differ; see {path}"


def sessions(clusters):
    session = clusters.session("tools")
    with subprocess.Popen([KAFKA_SH, "tool", ROOT / "cluster/Tools.java"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as jvm:
        for command, keep, line_count in commands(clusters):
            results = {side: run(jvm, clusters.bootstrap(side), command, keep) for side in SIDES}
            assert len(results[KAFKA]["lines"]) == line_count, f"{command}: expected {line_count} lines of Kafka, found {results[KAFKA]}"
            session.request_count += 1
            session.check(Exchange(command.split()[0], 0, command, {}, {}, results), is_write=False)
    if VICTIM in clusters.live:
        for side in SIDES:
            verify_replicas(clusters.bootstrap(side), side)
    yield session

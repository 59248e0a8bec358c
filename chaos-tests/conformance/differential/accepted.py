"""The differences that are accepted. Each has a row with its reason in docs/reference/kafka.md; the test does not start otherwise.

A rule takes a session.Difference. Keep it as narrow as its reason.
"""
import re
from pathlib import Path

from compare import ABSENT
from values import DUOLOG, KAFKA, SIDES

DOCS = Path(__file__).resolve().parents[3] / "docs" / "reference" / "kafka.md"
SECTION = "## Accepted differences"
LONG_MAX = str(2**63 - 1)


def leader_epoch(difference):
    mismatch = difference.mismatch
    is_partition_epoch = mismatch.path.endswith(".leader_epoch")
    return is_partition_epoch and mismatch.kafka >= 0 and mismatch.duolog >= 0


def own_configs(difference):
    return re.search(r"configs\[(duolog\.[a-z.]+|message\.type|lite\.topic\.expiration)\]$", difference.mismatch.path) is not None


def codes(difference, api):
    """Returns Kafka's and Duolog's error code if the difference is an error code of `api`."""
    mismatch = difference.mismatch
    return (mismatch.kafka, mismatch.duolog) if difference.api == api and mismatch.path.endswith("error_code") else None


def durability_defaults(difference):
    mismatch = difference.mismatch
    if re.search(r"configs\[min\.insync\.replicas\]\.config_source$", mismatch.path):
        return (mismatch.kafka, mismatch.duolog) == (3, 5)
    if re.search(r"configs\[flush\.messages\]\.value$", mismatch.path):
        return (mismatch.kafka, mismatch.duolog) == (LONG_MAX, "1")
    if re.search(r"configs\[flush\.ms\]\.value$", mismatch.path):
        return (mismatch.kafka, mismatch.duolog) == (LONG_MAX, "100") or mismatch.duolog == "62" and int(mismatch.kafka) > 62
    return False


def synonyms(difference):
    return ".synonyms" in difference.mismatch.path


def similar_names(difference):
    return "collides" in difference.case and codes(difference, "CreateTopics") == (17, 0)


def unreadable_batch(difference):
    return codes(difference, "Produce") == (-1, 87)


def malformed_batch(difference):
    flaws = ("offset delta", "bytes after the batch", "record length too")
    return any(flaw in difference.case for flaw in flaws) and codes(difference, "Produce") == (0, 87)


def recompression(difference):
    if "[compression.type=" not in difference.case:
        return False
    if "negative timestamp" in difference.case:
        return codes(difference, "Produce") == (-1, 0)
    path = difference.mismatch.path
    return "not UTF-8" in difference.case and path.endswith("headers") or "LogAppendTime flag" in difference.case and path.endswith("timestamp")


def sequence_gap(difference):
    return "sent again" not in difference.case and codes(difference, "Produce") in ((0, 6), (45, 6))


def duplicate_time(difference):
    has_retries = difference.origin.endswith(("producers", "transactions"))
    return has_retries and difference.mismatch.path.endswith("log_append_time_ms") and difference.mismatch.duolog == -1


def negative_epoch(difference):
    return "after a batch with epoch -1" in difference.case and codes(difference, "Produce") == (0, 45)


def deleted_max_timestamp(difference):
    """Kafka names an earlier record, so its timestamp and leader epoch may differ too."""
    if difference.api != "ListOffsets" or "max timestamp, records deleted" not in difference.case:
        return False
    kafka, duolog = (difference.responses[side]["topics"][0]["partitions"][0].get("offset", -1) for side in SIDES)
    return kafka >= 0 and (kafka < duolog or duolog == -1)


def created_configs(difference):
    """Kafka echoes the request's spelling of a value."""
    mismatch = difference.mismatch
    if difference.api != "CreateTopics" or not mismatch.path.endswith("].value"):
        return False
    try:
        return mismatch.kafka.strip().lower() == mismatch.duolog or float(mismatch.kafka) == float(mismatch.duolog)
    except (AttributeError, ValueError):
        return False


def broker_flags(difference):
    path = difference.mismatch.path
    if "[message.timestamp.type=LogAppendTime]" not in difference.case:
        return False
    return "unused flag" in difference.case and path.endswith(".flags") or "LogAppendTime flag" in difference.case and path.endswith(".record_errors")


def unused_group(difference):
    """Kafka's responses are those for an empty group, and Duolog's those for an unknown one."""
    mismatch = difference.mismatch
    if codes(difference, "OffsetCommit") in ((25, 22), (25, 69)):
        return True
    if codes(difference, "DeleteGroups") == (0, 69) and difference.case == "Empty":  # A rejected join after a deletion.
        return True
    if not any(state in difference.case for state in ("before the first join", "group without members")):
        return False
    if difference.api == "ListGroups":
        return mismatch.duolog == ABSENT and isinstance(mismatch.kafka, dict) and not mismatch.kafka.get("protocol_type")
    is_not_found = any(codes(difference, api) == (0, 69) for api in ("DescribeGroups", "DeleteGroups", "OffsetDelete"))
    return is_not_found or (mismatch.kafka, mismatch.duolog) == ("Empty", "Dead")


def abortable_code(difference):
    """Duolog's code is the one that belongs to the request's version."""
    first_version = {"Produce": 11, "TxnOffsetCommit": 4}.get(difference.api)
    if first_version is None:
        return False
    return codes(difference, difference.api) == ((48, 120) if difference.version >= first_version else (120, 48))


def unknown_transactional_id(difference):
    found = codes(difference, "TxnOffsetCommit")
    return difference.case.startswith("unknown transactional id") and found == (0, 49)


def sasl_order(difference):
    """Both brokers reject the request, and close the connection."""
    cases = ("ApiVersions after the handshake", "only a handshake", "half of SCRAM", "a request during the renewal")
    mismatch = difference.mismatch
    if difference.case in cases:
        return difference.api in ("ApiVersions", "Metadata") and mismatch.duolog == "closed"
    if difference.case == "SaslAuthenticate first":
        return mismatch.kafka == "closed" and difference.responses[DUOLOG].get("error_code") == 34
    return difference.case == "two handshakes" and mismatch.path == "mechanisms"


def unknown_scram_user(difference):
    return difference.case.startswith("SCRAM with no credential") and codes(difference, "SaslAuthenticate") == (58, 0)


def both_scram_mechanisms(difference):
    return difference.case == "both mechanisms at once" and codes(difference, "AlterUserScramCredentials") == (92, 0)


def foreign_fetch_session(difference):
    return difference.case == "another user" and codes(difference, "Fetch") == (0, 70)


def follower_fetch(difference):
    cases = {"without a leader epoch": (0, 6), "beyond the end": (1, 6)}
    return difference.origin.endswith("follower") and (difference.case, codes(difference, "Fetch")) in cases.items()


def dead_replica(difference):
    return difference.version == 0 and codes(difference, "Metadata") == (9, 0)


def share_config_ranges(difference):
    names = ("delivery.count.limit", "record.lock.duration.ms", "partition.max.record.locks", "session.timeout.ms", "heartbeat.interval.ms")
    name, _, value = difference.case.removeprefix("share.").partition("=")
    return name in names and value not in ("0", "1", "99", "text") and codes(difference, "AlterConfigs") == (40, 0)


def share_start_offset(difference):
    mismatch = difference.mismatch
    return difference.case == "after an acknowledgement" and mismatch.path.endswith(".start_offset") and mismatch.kafka < mismatch.duolog


def empty_share_group_id(difference):
    return difference.case == "empty group" and (122, 42) in (codes(difference, "ShareFetch"), codes(difference, "ShareAcknowledge"))


def denied_topic_id(difference):
    if difference.api != "AlterShareGroupOffsets" or difference.mismatch.path != "responses.topic_id" or difference.mismatch.duolog:
        return False
    topic = next(item for item in difference.responses[KAFKA]["responses"] if item["topic_id"] == difference.mismatch.kafka)
    return all(partition["error_code"] == 29 for partition in topic["partitions"])


RULES = {
    "leader-epoch": leader_epoch,
    "own-configs": own_configs,
    "durability-defaults": durability_defaults,
    "synonyms": synonyms,
    "similar-names": similar_names,
    "unreadable-batch": unreadable_batch,
    "malformed-batch": malformed_batch,
    "recompression": recompression,
    "sequence-gap": sequence_gap,
    "duplicate-time": duplicate_time,
    "negative-epoch": negative_epoch,
    "deleted-max-timestamp": deleted_max_timestamp,
    "created-configs": created_configs,
    "broker-flags": broker_flags,
    "unused-group": unused_group,
    "abortable-code": abortable_code,
    "unknown-transactional-id": unknown_transactional_id,
    "sasl-order": sasl_order,
    "unknown-scram-user": unknown_scram_user,
    "both-scram-mechanisms": both_scram_mechanisms,
    "foreign-fetch-session": foreign_fetch_session,
    "follower-fetch": follower_fetch,
    "dead-replica": dead_replica,
    "share-config-ranges": share_config_ranges,
    "share-start-offset": share_start_offset,
    "empty-share-group-id": empty_share_group_id,
    "denied-topic-id": denied_topic_id,
}


def reason_for(difference):
    """Returns the name of the rule that accepts the difference, or None."""
    return next((name for name, accepts in RULES.items() if accepts(difference)), None)


def compare_with_docs():
    """Returns a message if the table in the docs and RULES do not name the same differences."""
    section = DOCS.read_text().partition(SECTION)[2].partition("\n## ")[0]
    documented = set(re.findall(r"^\| `([a-z0-9-]+)` \|", section, re.MULTILINE))
    if documented == set(RULES):
        return None
    return (f'"{SECTION}" in {DOCS} must have one row for each rule in {__file__}. '
            f"Rules without a row: {sorted(set(RULES) - documented)}. Rows without a rule: {sorted(documented - set(RULES))}.")

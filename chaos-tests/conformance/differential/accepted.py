"""The differences that are accepted. Each has a row with its reason in docs/conformance.md; the test does not start otherwise.

A rule takes a session.Difference. Keep it as narrow as its reason.
"""
import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs" / "conformance.md"
SECTION = "## Accepted differences"


def leader_epoch(difference):
    mismatch = difference.mismatch
    is_partition_epoch = mismatch.path.endswith(".leader_epoch")
    return is_partition_epoch and mismatch.kafka >= 0 and mismatch.duolog >= 0


def compaction(difference):
    mismatch = difference.mismatch
    return "cleanup.policy" in difference.case and "compact" in difference.case and (mismatch.kafka, mismatch.duolog) == (0, 40)


def own_configs(difference):
    return re.search(r"configs\[(duolog\.[a-z]+|message\.type)\]$", difference.mismatch.path) is not None


RULES = {
    "leader-epoch": leader_epoch,
    "compaction": compaction,
    "own-configs": own_configs,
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

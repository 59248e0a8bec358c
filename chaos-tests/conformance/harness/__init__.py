"""What all parts of the conformance run share. See docs/internals/testing.md."""
from argparse import Namespace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
KAFKA_SH = ROOT.parent / "peers/kafka/kafka.sh"
ROCKETMQ_SH = ROOT.parent / "peers/rocketmq/rocketmq.sh"
# The options of run.py. While a part runs, they also have `part`, `test` (None selects all tests) and `directory`.
options = Namespace()

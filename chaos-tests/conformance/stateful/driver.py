"""The part stateful: applications that keep their state in compacted topics run concurrently, while nodes are killed."""
import connect
import mirror_maker
import word_count
from application import Test
from harness import brokers, install, options
from harness.results import run_tests

TESTS = {"connect": connect.run, "word_count": word_count.run, "mirror_maker": mirror_maker.run}


def run(name):
    with Test(name, broker.bootstrap, java) as test:
        TESTS[name](test)


java = install.java("connect", "stateful/java/*.java")
broker = brokers.kafka("log.cleaner.backoff.ms=1000") if options.peer else brokers.Duolog(3, broker_compaction_check_interval_ms=1000)
if options.test in (None, "mirror_maker"):
    brokers.start_peer(brokers.SOURCE_KAFKA)
with broker.killing_nodes():
    run_tests(TESTS, run, threads=len(TESTS))

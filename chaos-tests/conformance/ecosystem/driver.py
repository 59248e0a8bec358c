"""The part ecosystem: the tools of docs/operations/tools.md run in turn against three nodes."""
import os

import kafdrop
import kafka_exporter
import schema_registry
from harness import brokers, options
from harness.results import record, run_tests
from tool import Test

TESTS = {"apicurio": schema_registry.run, "kafdrop": kafdrop.run, "kafka_exporter": kafka_exporter.run}
# The part does not install these tools. Each variable has the absolute path of one.
VARIABLES = {"kafdrop": "KAFDROP_JAR", "kafka_exporter": "KAFKA_EXPORTER"}


def run(name):
    with Test(name, duolog) as test:
        TESTS[name](test)


for name, variable in VARIABLES.items():
    if options.test in (None, name) and not os.environ.get(variable):
        print(f"skipping {name}: set {variable} to its absolute path")
        record(f"SKIP {name}")
        del TESTS[name]
duolog = brokers.Duolog(3)
run_tests(TESTS, run)

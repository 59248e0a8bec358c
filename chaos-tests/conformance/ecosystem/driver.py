"""The part ecosystem: the tools of docs/operations/tools.md run in turn against three nodes."""
import os
from functools import partial

import kafdrop
import kafka_exporter
import lag_monitors
import readable_records
import schema_registry
import topicctl
from harness import brokers, options
from harness.results import record, run_tests
from tool import Test

TESTS = {
    "apicurio": schema_registry.run,
    "readable_records": readable_records.run,
    "topicctl": topicctl.run,
    "kafdrop": kafdrop.run,
    "kafka_exporter": kafka_exporter.run,
    "burrow": lag_monitors.burrow,
    "kminion_topic": partial(lag_monitors.kminion, "offsetsTopic"),
    "kminion_admin": partial(lag_monitors.kminion, "adminApi"),
    "kminion_probe": lag_monitors.kminion_probe,
    "formatters": lag_monitors.formatters,
}
# The part does not install these tools. Each variable has the absolute path of one.
VARIABLES = {"kafdrop": "KAFDROP_JAR", "kafka_exporter": "KAFKA_EXPORTER", "burrow": "BURROW"}
VARIABLES |= {name: "KMINION" for name in TESTS if name.startswith("kminion")}


def run(name):
    with Test(name, duolog) as test:
        TESTS[name](test)


for name, variable in VARIABLES.items():
    if options.test in (None, name) and not os.environ.get(variable):
        record(f"SKIP {name}\n# the part cannot install this tool; set {variable} to its absolute path")
        del TESTS[name]
duolog = brokers.Duolog(3, schema_registry_url=schema_registry.URL)
run_tests(TESTS, run)

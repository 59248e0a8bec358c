"""The differential test of three nodes against three: healthy, and then with one node dead. See docs/internals/testing.md."""
import roles
import tools
from clusters import VICTIM, Clusters
from harness import options
from harness.results import run_tests
from main import check, run_scenario


def seeded(clusters):
    """The scenarios that need no coordinator, on partitions that node 0 leads."""
    first = 1 if options.seed is None else options.seed
    for seed in range(first, first + (options.seeds or 3)):
        for name in ("records", "producers"):
            yield run_scenario(clusters.at(0), seed, name, options.trace, clusters.replicas[0])


def run(name):
    state, _, subject = name.rpartition("_")
    if state == "node_dead" and VICTIM in clusters.live:
        clusters.kill_victim()
    clusters.settle()
    check(SUBJECTS[subject](clusters))


SUBJECTS = {"roles": roles.sessions, "tools": tools.sessions, "seeds": seeded}
clusters = Clusters()
run_tests([f"{state}_{subject}" for state in ("healthy", "node_dead") for subject in SUBJECTS], run)

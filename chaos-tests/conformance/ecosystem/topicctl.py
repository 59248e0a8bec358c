"""topicctl applies the files of docs/operations/topics-as-code.md, changes a durability, and detects drift."""
import re
import subprocess

import requests
from harness import ROOT, install

GUIDE = ROOT.parents[1] / "docs/operations/topics-as-code.md"


def download(directory):
    package, version = (ROOT / "ecosystem/topicctl.txt").read_text().strip().split("@")
    (directory / "go.mod").write_text(f"module tool\ngo 1.27\nrequire {package.split('/cmd/')[0]} {version}\n")
    subprocess.run(["go", "build", "-mod=mod", "-buildvcs=false", "-o", "topicctl", package], cwd=directory, check=True)


def run(test):
    def topicctl(*arguments):
        command = [program, *arguments, "--cluster-config", "cluster.yaml", "payments.yaml"]
        return subprocess.run(command, cwd=test.directory, capture_output=True, text=True, timeout=120)

    def apply(text):
        (test.directory / "payments.yaml").write_text(text)
        result = topicctl("apply", "--skip-confirm")
        assert result.returncode == 0, result
        described = requests.get(f"{test.duolog.nodes[0]['url']}/api/v1/topics/payments", timeout=60).json()["topic"]
        return described["partitions"], described["durability"]

    program = install.cached("topicctl", "ecosystem/topicctl.txt", download) / "topicctl"
    cluster, topic = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.S)[:2]
    (test.directory / "cluster.yaml").write_text(cluster.replace("broker-0.example:9092", test.duolog.nodes[0]["kafka"]))
    assert (seen := apply(topic)) == (6, "sync/async"), seen
    changed = topic.replace("flush.messages: 100000", "flush.messages: 1").replace("partitions: 6", "partitions: 9")
    assert (seen := apply(changed)) == (9, "sync/sync"), seen
    assert (result := topicctl("check")).returncode == 0, result
    test.duolog.run("topic", "alter", "payments", "--durability", "async/async", "--yes")
    assert (result := topicctl("check")).returncode != 0 and "flush.messages" in result.stdout + result.stderr, result

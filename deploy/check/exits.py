"""Watches how each node's container ends. The kubelet would hide a crash by restarting it, and deletes the log with the pod."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from cluster import expect_clean_log
from control_plane import NAMESPACE
from tools import expect, in_background

KILLED = 137


@dataclass
class Container:
    pod: str
    log: Path
    follower: subprocess.Popen
    # The kubelet's `terminated` state. None means that the container runs.
    end: dict | None = None
    is_deleted: bool = False


class Exits:
    """It watches until `stack` is closed, and writes each container's log to `directory`."""

    def __init__(self, stack, directory):
        self.stack, self.directory, self.containers, self.checked = stack, directory, {}, set()
        query = "watch=true&resourceVersion=0&timeoutSeconds=86400&labelSelector=statefulset.kubernetes.io/pod-name"
        self.watch = self._kubectl(subprocess.PIPE, "get", f"--raw=/api/v1/namespaces/{NAMESPACE}/pods?{query}")
        self.thread = in_background(self._read)

    def _kubectl(self, output, *arguments):
        process = subprocess.Popen(["kubectl", *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def _read(self):
        for line in self.watch.stdout:
            event = json.loads(line)
            pod = event["object"]
            # A pod in maintenance has no hook, and runs no node.
            if "lifecycle" in pod["spec"]["containers"][0]:
                for status in pod["status"].get("containerStatuses", []):
                    if status["name"] == "duolog":
                        self._update(pod["metadata"], status, event["type"] == "DELETED")

    def _update(self, metadata, status, is_gone):
        name, current = metadata["name"], status.get("containerID")
        if current and current not in self.containers:
            log = self.directory / f"{name}.{len(self.containers)}.log"
            with log.open("w") as output:
                self.containers[current] = Container(name, log, self._kubectl(output, "logs", "--follow", name, "--container=duolog"))
        ends = [status[state]["terminated"] for state in ["state", "lastState"] if "terminated" in status[state]]
        ends += [{"containerID": current, "exitCode": None, "reason": "Unknown"}] if is_gone else []
        for end in ends:
            if (container := self.containers.get(end.get("containerID"))) and not container.end:
                container.is_deleted, container.end = "deletionTimestamp" in metadata, end

    def take(self):
        """Returns the containers that have ended since the last call."""
        expect(self.thread.is_alive(), "the watch of the pods has ended")
        ended = {key: container for key, container in list(self.containers.items()) if container.end and key not in self.checked}
        self.checked |= set(ended)
        return list(ended.values())


def expect_planned(container):
    """The node of a deleted pod must stop cleanly. Any other must have got SIGKILL from a check."""
    container.follower.wait(120)
    code, log = container.end["exitCode"], container.log.read_text()
    if container.is_deleted:
        expect_clean_log(container.pod, str(code), log)
    else:
        expect((code, container.end["reason"]) == (KILLED, "Error"), f"{container.pod} ended with {container.end}: {log[-2000:]}")

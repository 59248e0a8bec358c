#!/usr/bin/env python3
"""Creates the topics and groups of a RocketMQ test on the broker under test. Programs find this script in $PROVISION.

Each argument is one of:
    "topic NAME TYPE QUEUES"   creates a topic; an existing topic grows to QUEUES queues
    "group NAME"               creates a consumer group
    "group NAME fifo"          creates an ordered group
    "group NAME last"          creates a group that starts at the end of a topic, as RocketMQ's groups do
    "group NAME KEY=VALUE…"    creates a group with these attributes, which may follow `fifo`
"""
import os
import subprocess
import sys

from harness import ROCKETMQ_SH

GROUP_CONFIGS = {"fifo": "consumption.order=fifo", "last": "consumption.start=last"}


def duolog(*arguments, check=True):
    command = [os.environ["PROVISION_BINARY"], *arguments, "--bootstrap", os.environ["PROVISION_BOOTSTRAP"]]
    return subprocess.run(command, stdout=subprocess.DEVNULL, stderr=None if check else subprocess.DEVNULL, check=check).returncode == 0


def on_duolog(*lines):
    for line in lines:
        match line.split():
            case ["topic", name, _, queues] if duolog("topic", "describe", name, check=False):
                duolog("topic", "alter", name, "--partitions", queues)
            case ["topic", name, message_type, queues]:
                duolog("topic", "create", name, "--partitions", queues, "--config", f"message.type={message_type}")
            case ["group", name, *attributes] if attributes:
                duolog("group", "alter", name, *(f"--config={GROUP_CONFIGS.get(attribute, attribute)}" for attribute in attributes))


def on_rocketmq(*lines):
    subprocess.run([ROCKETMQ_SH, "setup"], input="\n".join(lines) + "\n", stdout=sys.stderr, text=True, check=True)


def provision(*lines):
    (on_duolog if "PROVISION_BINARY" in os.environ else on_rocketmq)(*lines)


if __name__ == "__main__":
    provision(*sys.argv[1:])

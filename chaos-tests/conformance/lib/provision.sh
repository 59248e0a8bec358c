#!/usr/bin/env bash
# Creates the topics and groups of a RocketMQ test on the broker under test. Tests find this script in $PROVISION.
#
# Each argument is one of:
#   "topic NAME TYPE QUEUES"   creates a topic; an existing topic grows to QUEUES queues
#   "group NAME"               creates a consumer group
#   "group NAME fifo"          creates an ordered group
#   "group NAME last"          creates a group that starts at the end of a topic, as RocketMQ's groups do
set -euo pipefail

if [ -z "${PROVISION_BINARY:-}" ]; then
  printf '%s\n' "$@" | "$(dirname "$0")/../peers/rocketmq/rocketmq.sh" setup
  exit
fi

duolog() { "$PROVISION_BINARY" "$@" --bootstrap "$PROVISION_BOOTSTRAP" > /dev/null; }

for line in "$@"; do
  read -r kind name setting queues <<< "$line"
  case "$kind $setting" in
    topic*)
      if duolog topic describe "$name" 2> /dev/null; then
        duolog topic alter "$name" --partitions "$queues"
      else
        duolog topic create "$name" --partitions "$queues" --config "message.type=$setting"
      fi ;;
    "group fifo") duolog group alter "$name" --config consumption.order=fifo ;;
    "group last") duolog group alter "$name" --config consumption.start=last ;;
  esac
done

#!/usr/bin/env bash
# topicctl 1.23.1 validates a topic's settings against a fixed list, without asking a broker. The list lacks configs that Kafka has had
# since 3.6, such as message.timestamp.after.max.ms, and has the config that they replaced. The output seen is $expected below. Needs Go.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
printf 'module tool\ngo 1.24\nrequire github.com/segmentio/topicctl v1.23.1\n' > go.mod
go build -mod=mod -buildvcs=false -o topicctl github.com/segmentio/topicctl/cmd/topicctl 2> build.log
echo '{meta: {name: c, environment: e, region: r}, spec: {bootstrapAddrs: ["127.0.0.1:9"]}}' > cluster.yaml

verdict() {
  echo "{meta: {name: t, cluster: c, environment: e, region: r}, spec: {partitions: 1, replicationFactor: 1, placement: {strategy: any}, settings: {$1: 5}}}" > topic.yaml
  if ./topicctl check --validate-only --cluster-config cluster.yaml topic.yaml > output 2>&1; then echo "$1 accepted"
  elif grep -q 'not recognized' output; then echo "$1 rejected"; fi
}

expected='message.timestamp.difference.max.ms accepted
message.timestamp.after.max.ms rejected'
seen=$(verdict message.timestamp.difference.max.ms; verdict message.timestamp.after.max.ms)
echo "$seen"
[ "$seen" = "$expected" ]

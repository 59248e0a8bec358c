#!/usr/bin/env bash
# Tests the checker on three nodes of Apache Kafka: kills must lose records with acks=1, and none with acks=all.
#
#   chaos.sh RUNNER [DURATION]    RUNNER is the path of duolog-chaos; the default duration is 4m
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib.sh"
(($# > 0)) || { usage >&2 && exit 2; }

export KAFKA_CLUSTER=chaos
kafka=$here/kafka.sh
dir=$(mktemp -d)
trap '"$kafka" stop' EXIT
"$kafka" start 3
# A kill loses only what the followers have not fetched yet. The high rate makes that likely.
"$1" --target "$("$kafka" bootstrap)" --profile none --plain-kafka --commands "$here/chaos.toml" --set "KAFKA=$kafka" \
  --rate 1000 --duration "${2:-4m}" --yes --keep --dir "$dir"
"$1" --check "$dir/history.jsonl" --json | tail -n 1 |
  python3 -c 'import json, sys; sys.exit(json.load(sys.stdin)["modes"]["acks=1"]["lost_allowed"] == 0)' ||
  die "no loss was found with acks=1; repeat with a longer duration"

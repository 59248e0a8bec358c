#!/usr/bin/env bash
# kcat: `produce BOOTSTRAP TOPIC COUNT RATE` or `consume BOOTSTRAP TOPIC GROUP`.
# `produce-tagged` adds a key and a RocketMQ tag to each record. It reports only by its exit code whether all are acknowledged.
#
# With -vv, kcat reports each acknowledgement without identifying the record. If the count matches, all records count as acknowledged.
# Otherwise none do. Record k gets the timestamp of the k-th report.
#
# kcat exits when all its connections are down. The producer therefore connects to every node, and reconnects to a restarted node before
# the next kill. By default it would not reconnect to a node that leads no partition of the topic.
# A consumer may still exit, because kcat also counts nodes that it never connected to. This script then restarts it.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/numbers.sh"
producer=(kcat -P -b "$2" -t "$3" -X reconnect.backoff.max.ms=1000 -X enable.sparse.connections=false)

case $1 in
  produce)
    delivered=0
    numbers "$4" "$5" | "${producer[@]}" -vv 2>&1 | while read -r line; do
      case $line in
        *"Message delivered"*) echo $((delivered++)) ${EPOCHREALTIME//[.,]/} ;;
        *) echo "$line" >&2 ;;
      esac
    done | sed 's/...$//' > acked
    if [ "$(wc -l < acked)" != "$4" ]; then : > acked; fi
    echo "acknowledged $(wc -l < acked)" ;;
  produce-tagged)
    numbers "$4" "$5" | sed -u 's/.*/key-& kafka-&/' | "${producer[@]}" -K ' ' -H TAGS=tag ;;
  consume)
    reader=
    trap 'kill "$reader"; wait "$reader"; exit 0' TERM
    while true; do
      kcat -b "$2" -G "$4" -u -q -X auto.offset.reset=earliest -f '%s %p %o\n' "$3" >> read &
      reader=$!
      wait "$reader" || echo "kcat exited with code $?; restarting it" >&2
      sleep 1
    done ;;
esac

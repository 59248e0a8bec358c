#!/usr/bin/env bash
# kafka-producer.sh BOOTSTRAP COUNT RATE: kcat sends records with a key and a tag to the topic `kafka`. It exits with 0 if all are
# acknowledged. ../kcat/client.sh explains the connection settings.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/numbers.sh"

numbers "$2" "$3" | sed -u 's/.*/key-& kafka-&/' |
  kcat -P -b "$1" -t kafka -K ' ' -H TAGS=tag -X reconnect.backoff.max.ms=1000 -X enable.sparse.connections=false

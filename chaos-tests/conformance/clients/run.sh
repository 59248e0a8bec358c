#!/usr/bin/env bash
# Unmodified Kafka clients produce, and consume in a group, while nodes of a cluster are killed. See README.md.
#
# Exit code 0: every client passed. 1: one did not. 2: the run itself could not be done.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
for part in cluster install processes load results; do . "$here/lib/$part.sh"; done

usage="usage: run.sh [--binary PATH] [--only NAME,…] [--duration SECONDS]
clients: ${all_clients[*]}"
known_clients=("${all_clients[@]}")
. "$here/lib/setup.sh"

row() { printf '%-16s %-24s %12s %9s %10s %5s %11s %11s  %s\n' "$@"; }
heading=(client version acknowledged consumed duplicates kills "longest gap" "slowest ack" verdict)

start_cluster || exit 2
rows=()
failed=0
for name in "${clients[@]}"; do
  echo "== $name" >&2
  version=- acked=- consumed=- duplicates=- kills=- gap=- slowest=-
  if install_client "$name"; then
    load "$name"
    check_results "$name"
  else
    verdict="FAILED: not installed"
  fi
  [ "$verdict" = ok ] || failed=1
  rows+=("$(row "$name" "$version" "$acked" "$consumed" "$duplicates" "$kills" "$gap" "$slowest" "$verdict")")
  echo "${rows[-1]}" >&2
done

problems=$(node_problems)
[ -z "$problems" ] || failed=1
row "${heading[@]}"
printf '%s\n' "${rows[@]}" ${problems:+"$problems"}
((failed)) || keep=no
exit $failed

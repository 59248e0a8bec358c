#!/usr/bin/env bash
# Runs the client suites, the cases and the differential test against Duolog, or suites and cases against the real brokers.
# `cargo xtask conformance` builds Duolog and calls this script. See docs/internals/conformance.md.
#
# Exit codes: 0 if all results are as expected, 1 if any is not, 2 if the tests could not run.
set -uo pipefail
conformance=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
here=$(dirname "$conformance")/clients
. "$here/lib/cluster.sh"
. "$here/lib/install.sh"
for file in brokers parts results; do . "$conformance/lib/$file.sh"; done

usage="usage: run.sh --binary PATH | --peer [--nodes 1|3] [--port-base PORT] [--kafka HOST:PORT] [--rocketmq HOST:PORT --name-server HOST:PORT]
              [PART | PART/TEST]… [-- OPTIONS OF THE PART differential OR disk]
parts: ${all_parts[*]}"
cache=${DUOLOG_CLIENTS_DIR:-$HOME/.cache/duolog/clients}
target=duolog binary= node_count=1 port_base=17000 running_kafka= running_rocketmq= running_name_server=
selected=() part_options=()

cannot() {
  echo "$1" >&2
  exit 2
}

suits_target() { [[ $target = duolog || " ${duolog_only_parts[*]} " != *" $1 "* ]]; }

while (($# > 0)); do
  case $1 in
    --peer) target=peer ;;
    --binary) binary=$(realpath -m "${2:?"$usage"}") && shift ;;
    --nodes) node_count=${2:?"$usage"} && shift ;;
    --port-base) port_base=${2:?"$usage"} && shift ;;
    --kafka) running_kafka=${2:?"$usage"} && shift ;;
    --rocketmq) running_rocketmq=${2:?"$usage"} && shift ;;
    --name-server) running_name_server=${2:?"$usage"} && shift ;;
    --) part_options=("${@:2}") && break ;;
    -*) cannot "$usage" ;;
    *) selected+=("$1") ;;
  esac
  shift
done
[[ $node_count == [13] ]] || cannot "--nodes is 1 or 3, not $node_count"
[ $target = peer ] || [ -x "$binary" ] || cannot "there is no duolog binary at '$binary'"$'\n'"$usage"
[ "${running_rocketmq:+set}" = "${running_name_server:+set}" ] || cannot "--rocketmq and --name-server go together"
if ((${#selected[@]} == 0)); then
  for part in "${all_parts[@]}"; do ! suits_target "$part" || selected+=("$part"); done
fi
for tool in curl setsid setpriv timeout; do needs $tool $tool || exit 2; done
mkdir -p "$cache"
export PYTHONDONTWRITEBYTECODE=1

# All parts are installed first, so that a missing prerequisite fails the run early.
for selection in "${selected[@]}"; do
  part=${selection%%/*}
  [[ " ${all_parts[*]} " == *" $part "* ]] || cannot "there is no part $part; there are: ${all_parts[*]}"
  suits_target "$part" || cannot "the part $part needs Duolog; it does not run with --peer"
  "install_${part//-/_}" || cannot "cannot install what $part needs"
done

logs=$(mktemp -d "${TMPDIR:-/tmp}/duolog-conformance-XXXXXX")
failed=2
part_pid=

clean_up() {
  [ -z "$part_pid" ] || kill -- "-$part_pid" 2> /dev/null
  stop_brokers
  if ((failed)); then echo "logs are in $logs" >&2; else rm -rf "$logs"; fi
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

unexpected=0
for selection in "${selected[@]}"; do
  part=${selection%%/*}
  tests=()
  [[ $selection != */* ]] || tests=("${selection#*/}")
  work=$(mktemp -d "$logs/$part-XXX")
  echo "== $selection"
  "run_${part//-/_}" "${tests[@]}"
  stop_duolog
  check_results "$part" "${tests[@]}" || unexpected=$((unexpected + 1))
done
if ((unexpected)); then echo "$unexpected of ${#selected[@]} parts have unexpected results"; else echo "every result is as expected"; fi
failed=$((unexpected > 0))
exit $failed

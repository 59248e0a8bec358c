# The options and the work directory of a run, sourced by the run*.sh scripts. They set `usage` and `known_clients`, and may set
# `default_duration_s`.

binary=${CARGO_TARGET_DIR:-$here/../../target}/release/duolog
cache=${DUOLOG_CLIENTS_DIR:-$HOME/.cache/duolog/clients}
duration_s=${default_duration_s:-30}
clients=("${known_clients[@]}")
with_peer=no

cannot() {
  echo "$1" >&2
  exit 2
}

while (($# > 0)); do
  case $1 in
    --peer)
      [[ $usage == *--peer* ]] || cannot "$usage"
      with_peer=yes
      shift
      continue ;;
    --binary) binary=${2:?"$usage"} ;;
    --only) IFS=, read -ra clients <<< "${2:?"$usage"}" ;;
    --duration) duration_s=${2:?"$usage"} ;;
    *) cannot "$usage" ;;
  esac
  shift 2
done
[[ $duration_s =~ ^[1-9][0-9]*$ ]] || cannot "--duration is a number of seconds, not $duration_s"
for name in "${clients[@]}"; do
  [[ " ${known_clients[*]} " == *" $name "* ]] || cannot "there is no client $name; there are ${known_clients[*]}"
done
[ $with_peer = no ] || . "$here/rocketmq/peer.sh"
[ -x "$binary" ] || cannot "there is no duolog binary at $binary; --binary names another one"
for tool in curl setsid setpriv; do needs $tool $tool || exit 2; done

mkdir -p "$cache"
work=$(mktemp -d "${TMPDIR:-/tmp}/duolog-clients-XXXXXX")
keep=yes

clean_up() {
  end_clients
  [ $with_peer = no ] || stop_peer
  stop_cluster
  if [ $keep = no ]; then rm -rf "$work"; else echo "data and logs are in $work" >&2; fi
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

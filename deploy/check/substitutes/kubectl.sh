#!/bin/sh
# kubectl, except that podman runs the command of `exec POD -c CONTAINER -- COMMAND`.
set -eu
[ "$1" = exec ] || exec kubectl "$@"

# The API server checks the pod and the container, and then finds no kubelet.
output=$(kubectl "$@" 2>&1) || true
case $output in
  *"no preferred addresses found"*) ;;
  *) echo "$output" >&2 && exit 1 ;;
esac
container=$2-$4
shift 5
exec podman exec "$container" "$@"

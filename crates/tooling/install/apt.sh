#!/bin/sh
# Installs packages with apt-get, through sudo if the user is not root. Usage: apt.sh PACKAGE...
set -u
sudo=
[ "$(id -u)" = 0 ] || sudo=sudo

# Repeats apt-get while another process holds one of its locks, as the automatic updates of a new machine do for minutes.
# The option DPkg::Lock::Timeout waits only for dpkg's lock, and not for those of the lists and the downloads.
apt_get() {
  reported=
  while :; do
    { errors=$($sudo env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get "$@" 2>&1 >&3 < /dev/null); } 3>&2
    status=$?
    holder=$(echo "$errors" | sed -n 's/^E: \(Could not get lock\)/\1/p')
    [ -n "$holder" ] || break
    [ "$holder" = "$reported" ] || echo "waiting for apt's lock: $holder" >&2
    reported=$holder
    sleep 1
  done
  [ -z "$errors" ] || echo "$errors" >&2
  return "$status"
}

# One unreachable repository does not prevent the installation.
apt_get update -qq
apt_get install --yes --no-install-recommends "$@"

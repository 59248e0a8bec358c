#!/usr/bin/env bash
# Installs the tools, and runs check.py. Usage: run.sh [--binary PATH] [--chaos-runner PATH] [files] [monitoring] [systemd] [compose] [helm] [docker] [kubelet]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
installers=$here/../../crates/tooling/install
cache=${XDG_CACHE_HOME:-$HOME/.cache}/duolog/deploy-check

fail() { echo "$1" >&2 && exit 1; }

# An installation is reused while its manifest is unchanged.
is_current() { cmp -s "$here/$2" "$cache/$1/.manifest"; }

missing=()
for need in ip:iproute2 nsenter:util-linux openssl ssh:openssh-client systemd-analyze:systemd \
  podman runc debootstrap iptables catatonit patchelf netavark aardvark-dns; do
  PATH=$PATH:/usr/sbin:/usr/lib/podman:/usr/libexec/podman command -v "${need%:*}" > /dev/null || missing+=("${need#*:}")
done
if [ ${#missing[@]} -gt 0 ]; then
  { [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; } || fail "Install these packages: ${missing[*]}"
  "$installers/apt.sh" "${missing[@]}"
fi

if ! is_current tools conda-packages.txt; then
  rm -rf "$cache/tools"
  "$installers/conda-forge.sh" "$cache/tools" --file "$here/conda-packages.txt"
  cp "$here/conda-packages.txt" "$cache/tools/.manifest"
fi

# conda-forge has no promtool. Up to Debian 12 it comes with the server, which an installation would start, so it is only unpacked.
PATH=$PATH:$cache/promtool/usr/bin
if ! command -v promtool > /dev/null; then
  command -v apt-get > /dev/null || fail "Install promtool. It is part of Prometheus."
  rm -rf "$cache/promtool" && mkdir -p "$cache/promtool"
  [ "$(id -u)" != 0 ] || apt-get update
  (cd "$cache/promtool" && { apt-get download promtool 2> /dev/null || apt-get download prometheus; } && dpkg-deb --extract ./*.deb . && rm ./*.deb)
fi

if ! is_current python requirements.txt; then
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 14))' || fail "Install Python 3.14 or newer."
  python3 -m venv --clear "$cache/python"
  "$cache/python/bin/pip" install --quiet --disable-pip-version-check --no-compile -r "$here/requirements.txt"
  cp "$here/requirements.txt" "$cache/python/.manifest"
fi

PATH=$cache/python/bin:$cache/tools/bin:$PATH:/usr/sbin exec python -B -u "$here/check.py" "$@"

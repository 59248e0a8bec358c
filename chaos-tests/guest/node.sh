#!/usr/bin/env bash
# Makes the guest in which the chaos runner cuts the power of a node. Usage: node.sh DIR DUOLOG
set -euo pipefail
(($# == 2)) || { sed -n 2p "$0" >&2 && exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
overlay=$(mktemp -d)
trap 'rm -rf "$overlay"' EXIT
chmod 755 "$overlay"

mkdir -p "$overlay"/{data,etc,opt/duolog}
strip -o "$overlay/opt/duolog/duolog" "$2"
# The guest has its own glibc.
ldd "$2" | awk '$3 ~ /^\// && $1 !~ /^lib(c|m|dl|rt|pthread)\.so/ { print $3 }' | xargs -r cp --dereference -t "$overlay/opt/duolog"
# The nodes advertise this name. In a guest it is the host, which forwards the ports of all guests.
echo '10.0.2.2 localhost' > "$overlay/etc/hosts"

# The second disk has the data, and the third the config. The kernel's command line sets `file_system`.
cat > "$overlay/start" << 'START'
#!/bin/sh
ip route delete default
tr -d '\0' < /dev/vdc > /run/node.toml
export LD_LIBRARY_PATH=/opt/duolog
# Only the host reaches this guest.
export DUOLOG_LISTEN_ALLOW_INSECURE=true
export RUST_LOG=info,activity=debug,openraft=error,openraft::raft=off,openraft::storage::callback=off,openraft::core::heartbeat=off
modprobe "$file_system" && mount -t "$file_system" /dev/vdb /data && /opt/duolog/duolog start --config /run/node.toml
echo "ERROR the node exited with $?"
# QEMU exits instead of rebooting.
reboot -f
START
chmod +x "$overlay/start"
"$here/image.sh" "$1" "$overlay"

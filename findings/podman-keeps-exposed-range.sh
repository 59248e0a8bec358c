#!/usr/bin/env bash
# podman 4.3.1 (Debian 12) stores `EXPOSE 9876-9878` as the single entry "9876-9878/tcp". The image specification allows one port per entry.
# It matters because Docker Compose 5.5.1, which this script does not run, rejects such an image. Output seen:
#   9092/tcp 9876-9878/tcp
# Needs root and Debian 12.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download --quiet=2 'podman=4.3.1*' 2> /dev/null
dpkg-deb --extract podman_*.deb package
# Only its libraries and helper programs come from the system.
command -v podman > /dev/null || apt-get install --yes --no-install-recommends podman runc > /dev/null
podman=(package/usr/bin/podman --root "$dir/store" --runroot "$dir/run" --storage-driver vfs --cgroup-manager cgroupfs --events-backend none --log-level error)
mkdir context
printf 'FROM scratch\nEXPOSE 9092 9876-9878\n' > context/Dockerfile
"${podman[@]}" build --quiet --format docker --tag ports context > /dev/null
# shellcheck disable=SC2016
output=$("${podman[@]}" image inspect --format '{{range $port, $_ := .Config.ExposedPorts}}{{$port}} {{end}}' ports | xargs)
echo "$output"
[ "$output" = "9092/tcp 9876-9878/tcp" ]

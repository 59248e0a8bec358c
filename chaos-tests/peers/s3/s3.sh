#!/usr/bin/env bash
# Runs one node of an S3 server on loopback.
#
#   s3.sh install       downloads the server from conda-forge
#   s3.sh start         starts it with an empty bucket, and waits until it accepts a write
#   s3.sh stop          stops it and deletes its data
#   s3.sh environment   prints "NAME=VALUE" for BUCKET_URL, AWS_ENDPOINT, AWS_REGION and the credentials
#   s3.sh with COMMAND… starts it, runs the command in that environment, and stops it
#   s3.sh pids          prints "server PID" while it runs
#   s3.sh directory     prints the directory of its files
#
#   S3_SERVER      seaweedfs or garage; default seaweedfs
#   S3_BASE_PORT   the S3 port, and the first of eight ports; default 28392. Each value is a separate server
#   PEERS_DIR      where the servers and their data are kept; default ~/.cache/broker-peers
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib.sh"

server=${S3_SERVER:-seaweedfs}
case $server in
  seaweedfs) version=4.18 ;;
  garage) version=2.2.0 ;;
  *) die "S3_SERVER=$server: expected seaweedfs or garage" ;;
esac
prefix=$peers_dir/s3/$server-$version
port=${S3_BASE_PORT:-28392}
run=$peers_dir/s3/run-$port
bucket=duolog
# Garage accepts only keys of this form.
key_id=GK$(printf '1d%.0s' {1..12})
secret=$(printf '5ec2%.0s' {1..16})

install() {
  command -v curl > /dev/null || die "curl, version 7.75 or newer, is not installed: there is no \`curl\` on the PATH"
  "$here/../../../crates/tooling/install/conda-forge.sh" "$prefix" "$server=$version"
}

environment() {
  printf '%s\n' "BUCKET_URL=s3://$bucket" "AWS_ENDPOINT=http://127.0.0.1:$port" AWS_REGION=us-east-1 \
    "AWS_ACCESS_KEY_ID=$key_id" "AWS_SECRET_ACCESS_KEY=$secret"
}

directory() { echo "$run"; }

# request METHOD PATH CURL_OPTIONS…
request() {
  listens server "$port" && curl --silent --fail --max-time 20 --noproxy '*' --output /dev/null --aws-sigv4 aws:amz:us-east-1:s3 \
    --user "$key_id:$secret" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --request "$1" "http://127.0.0.1:$port/$2" "${@:3}"
}

# The first put creates the bucket.
start_seaweedfs() {
  AWS_ACCESS_KEY_ID=$key_id AWS_SECRET_ACCESS_KEY=$secret launch server "$prefix/bin/weed" server -dir="$run/server" \
    -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=100 \
    -s3 -s3.port="$port" -s3.port.grpc=$((port + 1)) -s3.port.iceberg=0 -master.port=$((port + 2)) -master.port.grpc=$((port + 3)) \
    -volume.port=$((port + 4)) -volume.port.grpc=$((port + 5)) -filer.port=$((port + 6)) -filer.port.grpc=$((port + 7))
}

garage() { RUST_LOG=warn "$prefix/bin/garage" --config "$run/server/garage.toml" "$@"; }

start_garage() {
  cat > "$run/server/garage.toml" << END
metadata_dir = "$run/server/metadata"
data_dir = "$run/server/data"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:$((port + 1))"
rpc_public_addr = "127.0.0.1:$((port + 1))"
rpc_secret = "$secret"
[s3_api]
s3_region = "us-east-1"
api_bind_addr = "127.0.0.1:$port"
END
  RUST_LOG=warn launch server "$prefix/bin/garage" --config garage.toml server
  wait_until "the RPC port" listens server $((port + 1))
  garage layout assign --zone local --capacity 100G "$(garage node id --quiet | cut -d @ -f 1)"
  garage layout apply --version 1
  garage key import --yes "$key_id" "$secret"
  garage bucket create "$bucket"
  garage bucket allow --read --write --key "$key_id" "$bucket"
}

start() {
  install
  stop
  # The last thread of a killed server closes its ports only after it has freed the memory.
  for _ in {1..25}; do ! is_listening "$port" || sleep 0.2; done
  ! is_listening "$port" || die "port $port is in use; S3_BASE_PORT moves the server"
  mkdir -p "$run/server"
  "start_$server" > /dev/null
  wait_until "the first write" request PUT "$bucket/probe" --header 'content-type: text/plain' --data probe
  request DELETE "$bucket/probe"
}

with() {
  local variables
  trap stop EXIT
  # In this shell, bash would report the killed server.
  (start)
  # The caller's own session token or endpoint must not mix with these.
  unset "${!AWS_@}"
  mapfile -t variables < <(environment)
  env "${variables[@]}" "$@"
}

case ${1:-} in
  install | start | stop | environment | with | pids | directory) "$@" ;;
  *) usage >&2 && exit 2 ;;
esac

#!/bin/sh
# Writes .env with random secrets. The argument is the name or address at which clients reach this machine.
set -eu
cd "$(dirname "$0")"

if [ -e .env ]; then
  echo "$PWD/.env exists, and an existing cluster needs its secrets. Edit it instead." >&2
  exit 1
fi

random() { od -An -vN24 -tx1 /dev/urandom | tr -d ' \n'; }

umask 077
cat > .env << END
ADMIN_PASSWORD=$(random)
ADMIN_SIGNING_SECRET=$(random)
SECRETS_KEY=$(random)
END
if [ $# -gt 0 ]; then
  printf 'ADVERTISED_HOST=%s\nBIND_ADDRESS=0.0.0.0\n' "$1" >> .env
fi
echo "wrote $PWD/.env"

#!/usr/bin/env bash
# Writes the sample certificates of ../check.rs, and their keys, into the current directory. Only the certificates are kept.
# Requires: OpenSSL 3.0. Later versions do not write X.509 version 1 by default.
set -euo pipefail
EC="ec -pkeyopt ec_paramgen_curve"

# issue NAME [OPTION OF THE SIGNER]...
issue() {
  local name=$1 && shift
  [ "$name" = version_1 ] || set -- "$@" -extfile extensions
  echo "${EXTENSION:-extendedKeyUsage=clientAuth}" >extensions
  printf '[req]\nstring_mask=%s\ndistinguished_name=name\n[name]\n' "${STRINGS:-utf8only}" >config
  # shellcheck disable=SC2086
  openssl req -new -nodes -utf8 -config config -newkey ${KEY:-$EC:P-256} -keyout "$name.key" -subj "${SUBJECT:-/CN=shop}" |
    openssl x509 -req -CA ca.crt -CAkey ca.key -days 36500 -out "$name.crt" "$@"
}

openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout ca.key -out ca.crt -subj /CN=ca -days 36500
issue version_1
issue sha512 -sha512
KEY=$EC:P-521 issue p521
KEY=rsa:1024 issue rsa1024
EXTENSION=extendedKeyUsage=serverAuth issue server
EXTENSION=1.2.3.4=critical,ASN1:NULL issue critical
KEY=rsa:2048 SUBJECT=/DC=org/DC=example/CN=Users/CN=shop issue directory
KEY=ed25519 SUBJECT='/C=DE/ST=a=b#c/L=Köln/street=  <x>;  /O=A, "B" \+ \\/OU=it+UID=7/emailAddress=a@b/CN=shop' issue escapes
STRINGS=default SUBJECT=/L=Köln/CN=商店 issue old_strings

#!/bin/sh
# Runs a command that can start arm64 programs, under QEMU's user-mode emulation. Usage: emulate.sh COMMAND...
#
# The interpreter is registered only in a new user namespace. That needs Linux 6.7, and changes nothing on the machine.
set -eu
if [ "${1:-}" != --isolated ]; then
  exec unshare --user --map-root-user --mount "$0" --isolated "$@"
fi
shift
registry=/proc/sys/fs/binfmt_misc
mount -t binfmt_misc none $registry || { echo "cannot mount binfmt_misc in a user namespace: this needs Linux 6.7" >&2 && exit 1; }
# The ELF header from its byte 16: an executable or a shared object, for the machine AArch64.
printf '%s' ":arm64:M:16:\\x02\\x00\\xb7\\x00:\\xfe\\xff\\xff\\xff:$(command -v qemu-aarch64):F" > $registry/register
# The Neoverse N1 is in many servers. QEMU's default CPU also authenticates pointers, which is slow to emulate.
QEMU_CPU=neoverse-n1 QEMU_LD_PREFIX=/usr/aarch64-linux-gnu exec "$@"

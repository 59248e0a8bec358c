#!/bin/bash
# Runs after the guest's boot. Its shell has no login: only the check's own network namespace reaches it.
set -eu
for name in ip{,6}tables{,-save,-restore}; do ln -sf xtables-nft-multi "/usr/sbin/$name"; done
mount --make-rshared /
modprobe -a overlay br_netfilter
# The engines get a smaller share of the CPU than the nodes. A node waits only 500 ms for the response to a probe.
echo +cpu > /sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/engines
echo 25 > /sys/fs/cgroup/engines/cpu.weight
echo $$ > /sys/fs/cgroup/engines/cgroup.procs
exec socat TCP-LISTEN:23,fork,reuseaddr EXEC:bash,stderr

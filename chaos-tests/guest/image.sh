#!/usr/bin/env bash
# Makes a Debian guest for QEMU. It needs no KVM, and mounts nothing on the host.
#
# Usage: image.sh DIR OVERLAY [PACKAGE...]
#   DIR      receives vmlinuz, initrd.cpio and root.img. The unpacked packages stay there for the next call.
#   OVERLAY  is copied over the packages. Its executable `start` runs after the boot, as root.
#
# Attach root.img as the first virtio disk. The guest has the address 10.0.2.15 of QEMU's user network.
set -euo pipefail
(($# >= 2)) || { sed -n 4,6p "$0" >&2 && exit 2; }
mkdir -p "$1"
overlay=$(realpath "$2")
installers=$(realpath "$(dirname "$0")/../../crates/tooling/install")
cd "$1"
shift 2
PATH=$PATH:/usr/sbin

missing=()
for need in qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils mmdebstrap mkfs.xfs:xfsprogs mke2fs:e2fsprogs cpio depmod:kmod xz:xz-utils strip:binutils; do
  command -v "${need%:*}" > /dev/null || missing+=("${need#*:}")
done
if ((${#missing[@]} > 0)); then
  { [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; } || { echo "Install these packages: ${missing[*]}" >&2 && exit 1; }
  "$installers/apt.sh" "${missing[@]}"
fi

packages=$(IFS=, && echo "base-files,bash,dash,coreutils,mount,util-linux,busybox-static,kmod,linux-image-cloud-amd64${1:+,$*}")
if [ "$(cat packages.txt 2> /dev/null)" != "$packages" ]; then
  rm -rf packages packages.txt
  # The packages are only unpacked: no maintainer script runs.
  mmdebstrap --quiet --mode=chrootless --variant=extract --skip=chroot/mount --include="$packages" trixie packages
  kernel=$(ls packages/usr/lib/modules)
  # An emulated CPU needs seconds to decompress a module, and to verify its signature and its type information.
  find packages/usr/lib/modules -name '*.ko.xz' -print0 | xargs -0 xz --decompress
  find packages/usr/lib/modules -name '*.ko' -print0 | xargs -0 strip --strip-debug --remove-section=.BTF
  depmod -b packages "$kernel"
  echo "$packages" > packages.txt
fi
cp packages/boot/vmlinuz-* vmlinuz

rm -rf initrd root root.img
mkdir -p initrd/{dev,root}
cp packages/usr/bin/busybox "$(find packages/usr/lib/modules -name virtio_blk.ko)" initrd/
cat > initrd/init << 'INIT'
#!/busybox sh
/busybox insmod /virtio_blk.ko
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /init
INIT
chmod +x initrd/init
(cd initrd && find . | cpio --quiet --create --format=newc) > initrd.cpio

cp --archive --link packages root
mkdir -p root/{busybox,usr/local/bin}
for name in $(packages/usr/bin/busybox --list); do ln -s /usr/bin/busybox "root/busybox/$name"; done
rm -rf root/var/run root/etc/{passwd,group,hostname,hosts,resolv.conf,machine-id}
ln -s /run root/var/run
echo root:x:0:0::/root:/bin/sh > root/etc/passwd
echo root:x:0: > root/etc/group
echo guest > root/etc/hostname
echo '127.0.0.1 localhost' > root/etc/hosts
touch root/etc/resolv.conf
printf '%032d\n' 1 > root/etc/machine-id
cat > root/init << 'INIT'
#!/bin/sh
set -e
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/busybox HOME=/root
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t tmpfs run /run
mount -t cgroup2 cgroup /sys/fs/cgroup
hostname guest
ulimit -n 65536
modprobe virtio_net
ip link set lo up
ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0
ip route add default via 10.0.2.2
exec /start
INIT
chmod +x root/init
cp --archive --remove-destination "$overlay/." root/
mke2fs -q -t ext4 -d root root.img 16G > /dev/null
rm -rf initrd root

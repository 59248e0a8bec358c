"""A Debian machine under QEMU's software emulation. Its only network is a link to the check's network namespace."""

import fcntl
import os
import shlex
import shutil
import socket
import tempfile
import time
from pathlib import Path

from podman import CACHE, online
from tools import DEPLOY, expect, run, serving, wait_while

ADDRESS, HOST_ADDRESS, LINK, SHELL_PORT = "10.0.2.15", "10.0.2.2", "guest", 23
PACKAGES = ["docker.io", "docker-cli", "iptables", "containernetworking-plugins", "socat", "conntrack", "iproute2"]
# An emulated CPU is about ten times slower, and all nodes share it.
WAIT_SECONDS_MAX = 600
KERNEL_OPTIONS = [
    "console=ttyS0 quiet panic=-1 no_timer_check mitigations=off init_on_alloc=0",
    # Without random addresses, QEMU reuses its translation of a program for the next process.
    "norandmaps",
    # The guest assumes 8 GHz, so its clock runs at about a third of real time. That also lengthens the timeouts without a setting.
    "tsc_early_khz=8000000 tsc=reliable",
]


class Guest:
    """It runs until `stack` is closed. Only one can exist at a time. `files` are copied into it, by their paths there."""

    def __init__(self, stack, files=None):
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="duolog-guest-", dir="/var/tmp")))
        self._make_disk(files or {})
        run("ip", "tuntap", "add", LINK, "mode", "tap")
        stack.callback(run, "ip", "link", "delete", LINK)
        run("ip", "address", "add", f"{HOST_ADDRESS}/24", "dev", LINK)
        run("ip", "link", "set", LINK, "up")
        machine = "-accel tcg,tb-size=1024 -cpu Westmere -smp 1 -m 6G -nodefaults -display none -no-reboot -serial stdio"
        devices = f"-device virtio-rng-pci -nic tap,model=virtio-net-pci,ifname={LINK},script=no,downscript=no"
        boot = ["-kernel", self.directory / "vmlinuz", "-initrd", self.directory / "initrd.cpio", "-append", " ".join(KERNEL_OPTIONS)]
        # No check cuts this guest's power, so its flushes need not reach the host's disk.
        disk = ["-drive", f"file={self.directory}/root.img,format=raw,if=virtio,cache=unsafe"]
        stack.enter_context(serving(self.directory, "qemu-system-x86_64", *machine.split(), *devices.split(), *boot, *disk))
        wait_while(self._boot_problem, WAIT_SECONDS_MAX)

    def _make_disk(self, files):
        overlay, cache = self.directory / "overlay", CACHE / "guest"
        for path, source in (files | {"start": DEPLOY / "check/guest-start.sh"}).items():
            (overlay / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, overlay / path)
        with (CACHE / "guest.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            online(DEPLOY.parent / "chaos-tests/guest/image.sh", cache, overlay, *PACKAGES)
            run("mv", *(cache / name for name in ["vmlinuz", "initrd.cpio", "root.img"]), self.directory)
        shutil.rmtree(overlay)

    def _boot_problem(self):
        try:
            self.run("true")
        except OSError as error:
            return f"the guest does not respond: {error}\n{(self.directory / 'qemu-system-x86_64.log').read_text()}"

    def run(self, script):
        """Runs a shell script that must succeed, and returns its output."""
        with socket.create_connection((ADDRESS, SHELL_PORT), WAIT_SECONDS_MAX) as shell:
            shell.sendall(f"(set -e\n{script}\n) < /dev/null; printf '\\n%s' $?; exit\n".encode())
            output, _, code = shell.makefile(errors="replace").read().rpartition("\n")
        expect(code == "0", f"in the guest, `{script}` exited with {code}:\n{output}")
        return output

    def write(self, path, text):
        self.run(f"mkdir -p {os.path.dirname(path)}; printf %s {shlex.quote(text)} > {path}")

    def serve(self, program, *arguments):
        self.run(f"setsid {program} {' '.join(arguments)} > /var/log/{program}.log 2>&1 &")

    def start_containerd(self):
        self.serve("containerd")
        self.run("until test -S /run/containerd/containerd.sock; do sleep 1; done")

    def set_clock(self):
        """Otherwise the slow clock would fall behind the start of a new certificate."""
        self.run(f"date --set=@{time.time():.0f}")

    def save_logs(self, directory):
        (directory / "guest.log").write_text(self.run("dmesg | tail -n 200; tail -v -n 2000 /var/log/*.log"))

//! A virtual machine with one node. SIGKILL of QEMU is a power cut for its kernel and its file system.
//!
//! ```text
//!  clients ─▶ 127.0.0.1:PORT ─▶ QEMU ─▶ node ─▶ "localhost", which is the host in a guest ─▶ another node's QEMU
//! ```
//!
//! The disk is a qcow2 file. A cut loses the guest's page cache, and the unflushed first writes of a block, whose
//! mapping QEMU caches. Zeros map no block, so a write over them is a first write. A cut tears no sector.
//! `chaos-tests/guest/node.sh` makes the image.

use std::fs::{self, File};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use duolog_local_cluster as local;

/// The address of the guest in QEMU's user network.
pub(super) const GUEST_ADDRESS: &str = "10.0.2.15";
/// The guest mounts the disk at `/data`.
pub(super) const DATA_DIR: &str = "/data/node";
const DISK_FILE: &str = "disk.qcow2";
const DISK_BYTES: u64 = 8 << 30;
const MEMORY_MIB: &str = "1024";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FileSystem {
    Xfs,
    /// With a journal.
    Ext4,
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            Self::Xfs => "xfs",
            Self::Ext4 => "ext4",
        }
    }
}

/// What the machines of a cluster have in common.
#[derive(Debug, Clone)]
pub struct Machines {
    /// The directory with the kernel and the root disk.
    pub image: PathBuf,
    pub file_system: FileSystem,
    /// Whether the nodes omit the flush of their logs. The run must then find a violation.
    pub omits_flush: bool,
}

impl Machines {
    /// Gives a stopped node an empty disk.
    pub(super) fn format(&self, node: &local::Node) -> Result<()> {
        let raw = node.path("disk.raw");
        File::create(&raw)?.set_len(DISK_BYTES)?;
        let mut mkfs = Command::new(format!("/sbin/mkfs.{}", self.file_system.name()));
        if self.file_system == FileSystem::Ext4 {
            mkfs.args(["-O", "has_journal", "-E", "lazy_itable_init=0"]);
        }
        run(mkfs.arg("-q").arg(&raw))?;
        // With larger clusters, most first writes of a block would need no new mapping.
        let options = ["convert", "-f", "raw", "-O", "qcow2", "-o", "cluster_size=4096"];
        run(Command::new("qemu-img").args(options).arg(&raw).arg(node.path(DISK_FILE)))?;
        Ok(fs::remove_file(raw)?)
    }

    /// The command that boots a node's machine. Its output is the node's log, and it exits with the node.
    pub(super) fn command(&self, node: &local::Node, ports: Range<u16>) -> Command {
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-accel", "tcg", "-cpu", "Westmere", "-m", MEMORY_MIB, "-device", "virtio-rng-pci"]);
        command.args(["-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"]).stdin(Stdio::null());
        command.arg("-kernel").arg(self.image.join("vmlinuz")).arg("-initrd").arg(self.image.join("initrd.cpio"));
        let speed = "no_timer_check mitigations=off cryptomgr.notests init_on_alloc=0";
        let file_system = self.file_system.name();
        command.arg("-append").arg(format!("console=ttyS0 quiet panic=-1 {speed} file_system={file_system}"));
        for (file, options) in [
            (self.image.join("root.img"), "format=raw,readonly=on"),
            (node.path(DISK_FILE), "format=qcow2,detect-zeroes=on"),
            (node.config(), "format=raw,readonly=on"),
        ] {
            command.arg("-drive").arg(format!("file={},if=virtio,{options}", file.display()));
        }
        let forwards = String::from_iter(ports.map(|port| format!(",hostfwd=tcp:127.0.0.1:{port}-:{port}")));
        command.arg("-nic").arg(format!("user,model=virtio-net-pci,ipv6=off{forwards}"));
        command
    }
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

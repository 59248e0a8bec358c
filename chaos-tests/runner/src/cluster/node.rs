//! A local node with the files through which the runner injects faults.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use duolog_local_cluster as local;

use crate::power::{self, Lost};
use crate::preload::Control;

/// The simulated boot id.
pub(super) const BOOT_ID_FILE: &str = "boot-id";
/// The simulated free disk space, in bytes.
pub(super) const FREE_BYTES_FILE: &str = "free-bytes";
/// The control file of the preloaded library.
const CONTROL_FILE: &str = "control";
/// The preloaded library's copy of the durable data.
const SHADOW_DIR: &str = "shadow";

/// The `memory.limit_bytes` of the newer build.
pub(super) const MEMORY_LIMIT_BYTES: u64 = 512 << 20;
/// The simulated free space of a disk that is not full.
const AMPLE_FREE_BYTES: u64 = 100 << 30;

/// The two sides of an upgrade. Without one, all nodes run the newer build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    Older,
    Newer,
}

pub struct Node {
    pub id: u32,
    /// The number of earlier starts.
    pub incarnation: u32,
    /// Whether it was lost or is being removed. It is never restarted.
    pub is_gone: bool,
    pub build: Build,
    /// Its ports are those of the runner's clients: without TLS and without relays.
    pub local: local::Node,
    pub(super) control: Control,
    peak_resident_bytes: u64,
}

impl Node {
    pub(super) fn new(local: local::Node, build: Build) -> Result<Node> {
        let control = Control::create(&local.path(CONTROL_FILE))?;
        let node = Node {
            id: local.id.try_into()?,
            incarnation: 0,
            is_gone: false,
            build,
            local,
            control,
            peak_resident_bytes: 0,
        };
        node.write(BOOT_ID_FILE, "boot-0")?;
        node.set_free_bytes(None)?;
        Ok(node)
    }

    /// Whether the node is neither down nor paused.
    pub fn is_running(&self) -> bool {
        self.local.pid().is_some() && !self.local.is_paused()
    }

    pub(super) fn is_healthy_within(&self, limit: Duration) -> bool {
        self.is_running() && self.local.is_healthy_within(limit)
    }

    pub fn send_sighup(&self) {
        if let Some(pid) = self.local.pid() {
            // SAFETY: a plain system call. The child is not reaped, so no other process has its id.
            unsafe { libc::kill(pid as libc::pid_t, libc::SIGHUP) };
        }
    }

    /// Starts the process, with the `preload` library if given.
    pub(super) fn spawn(&mut self, preload: Option<&Path>, rehearsal_level: bool) -> Result<()> {
        let variables = [
            ("DUOLOG_CHAOS_CONTROL", self.local.path(CONTROL_FILE)),
            ("DUOLOG_CHAOS_DATA", self.local.data()),
            ("DUOLOG_CHAOS_SHADOW", self.local.path(SHADOW_DIR)),
        ];
        self.local.start_with(|command| {
            if self.build == Build::Newer {
                command.env("DUOLOG_MEMORY_LIMIT_BYTES", MEMORY_LIMIT_BYTES.to_string());
            }
            if rehearsal_level && self.build == Build::Newer {
                // Both builds read the same file, and a release rejects this key.
                command.env("DUOLOG_TESTING_REHEARSAL_LEVEL", "true");
            }
            if let Some(library) = preload {
                command.env("LD_PRELOAD", library).envs(variables);
            }
        })
    }

    /// Returns the highest resident memory of the newer build so far. It must be called before the build changes.
    pub(super) fn collect_peak_bytes(&mut self) -> u64 {
        let peak_bytes = self.local.take_peak_resident_bytes();
        if self.build == Build::Newer {
            self.peak_resident_bytes = self.peak_resident_bytes.max(peak_bytes);
        }
        self.peak_resident_bytes
    }

    /// Sets the simulated free disk space. `None` means plenty.
    pub fn set_free_bytes(&self, free_bytes: Option<u64>) -> Result<()> {
        self.write(FREE_BYTES_FILE, &free_bytes.unwrap_or(AMPLE_FREE_BYTES).to_string())
    }

    /// Simulates a power loss on the data of a stopped node. `is_new_boot` also changes the boot id.
    pub fn cut_power(&self, seed: u64, is_new_boot: bool) -> Result<Lost> {
        ensure!(self.local.pid().is_none(), "node {} is running", self.id);
        let lost = power::cut(&self.local.data(), &self.local.path(SHADOW_DIR), seed)?;
        if is_new_boot {
            self.write(BOOT_ID_FILE, &format!("boot-{seed}-{}", self.incarnation))?;
        }
        Ok(lost)
    }

    /// Replaces a file atomically, so that the node never reads a part of it.
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let file = self.local.path(name);
        let new = file.with_extension("new");
        let written = fs::write(&new, text).and_then(|()| fs::rename(&new, &file));
        written.with_context(|| format!("cannot write {}", file.display()))
    }
}

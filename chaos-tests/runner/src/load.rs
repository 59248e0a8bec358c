//! The intensity of a run. All loads have the same faults and checkers.
//! Only the full load continues until the last membership change has ended.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use duolog_types::quick_build_notice;

/// The light load polls and sends this many times less often.
const SLOWDOWN: u32 = 5;
const SLOWDOWN_EMULATED: u32 = 20;
/// Emulated nodes take seconds to respond. Clients that time out earlier only repeat their requests, and keep them overloaded.
const TIME_SCALE_EMULATED: u32 = 5;
/// Three guests on two cores serve about 30 requests per second. The messages of all gRPC producers would take about 20 of them.
const GRPC_PRODUCERS_DIVISOR_EMULATED: u32 = 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// For a release build.
    #[default]
    Full,
    /// Fewer requests, so that three nodes of the quick build fit on two cores.
    Light,
    /// Still fewer requests and longer timeouts, so that three emulated machines fit on two cores.
    #[value(hide = true)]
    Emulated,
}

impl Load {
    /// The load that suits a `duolog` binary.
    pub fn for_binary(binary: &Path) -> Result<Self> {
        let output = Command::new(binary).arg("--version").output();
        let output = output.with_context(|| format!("cannot run {}", binary.display()))?;
        let is_quick = String::from_utf8_lossy(&output.stdout).lines().any(|line| quick_build_notice(line).is_some());
        Ok(if is_quick { Self::Light } else { Self::Full })
    }

    /// Unoptimized clients fall minutes behind the full load, and the checkers would blame the nodes.
    pub fn for_binary_and_runner(binary: &Path) -> Result<Self> {
        let load = Self::for_binary(binary)?;
        Ok(if cfg!(debug_assertions) { Self::Light } else { load })
    }

    /// How many times less often clients poll and send than under the full load.
    pub fn slowdown(self) -> u32 {
        match self {
            Self::Full => 1,
            Self::Light => SLOWDOWN,
            Self::Emulated => SLOWDOWN_EMULATED,
        }
    }

    /// Scales an interval of the full load.
    pub fn interval(self, full: Duration) -> Duration {
        full * self.slowdown()
    }

    /// How many times fewer gRPC producers run than under the full load.
    pub fn grpc_producers_divisor(self) -> u32 {
        if self == Self::Emulated { GRPC_PRODUCERS_DIVISOR_EMULATED } else { 1 }
    }

    /// How many times longer clients wait for the nodes than under the full load.
    pub fn time_scale(self) -> u32 {
        if self == Self::Emulated { TIME_SCALE_EMULATED } else { 1 }
    }

    /// Scales a timeout of the full load.
    pub fn timeout(self, full: Duration) -> Duration {
        full * self.time_scale()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_runner_gives_a_release_the_light_load() {
        // It prints no notice of a quick build.
        let release = Path::new("true");
        assert_eq!(Load::for_binary(release).unwrap(), Load::Full);
        assert_eq!(Load::for_binary_and_runner(release).unwrap(), Load::Light);
    }
}

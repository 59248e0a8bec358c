//! Feature levels: one number for the stored formats, the rules of apply and the protocol between nodes (ADR 0069).

#[cfg(feature = "test-util")]
use std::cell::Cell;
use std::fmt;
#[cfg(feature = "test-util")]
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::version::VERSION;

/// A feature level. A build supports all levels up to [`FeatureLevel::highest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// The level of version 0.1.0.
    pub const FIRST: Self = Self(1);
    /// The second level. `docs/operations/upgrades.md` lists what it adds.
    pub const SECOND: Self = Self(2);
    /// The highest level of a release build.
    pub const LATEST: Self = Self::SECOND;
    /// A level with another encoding, with which tests play the next release.
    #[cfg(feature = "test-util")]
    pub const REHEARSAL: Self = Self(Self::LATEST.0 + 1);

    /// The highest level that this process supports. Nothing is written by it: writers use the level of their broker group.
    #[must_use]
    pub fn highest() -> Self {
        #[cfg(feature = "test-util")]
        if let Some(level) = THREAD_LIMIT.get() {
            return level;
        }
        #[cfg(feature = "test-util")]
        if HAS_REHEARSAL.load(Ordering::Relaxed) {
            return Self::REHEARSAL;
        }
        Self::LATEST
    }

    /// Checks that this process supports the level of `subject`, such as a file or a cluster.
    ///
    /// # Errors
    /// The build is too old.
    pub fn check(self, subject: impl fmt::Display) -> Result<(), BuildTooOld> {
        if self <= Self::highest() { Ok(()) } else { Err(BuildTooOld { subject: subject.to_string(), level: self }) }
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something has a higher level than this build supports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{subject} needs feature level {level}, but Duolog {VERSION} supports levels up to {}: use a newer version, because a level \
     cannot be lowered",
    FeatureLevel::highest()
)]
pub struct BuildTooOld {
    subject: String,
    level: FeatureLevel,
}

/// Global, because it stands for a property of the binary.
#[cfg(feature = "test-util")]
static HAS_REHEARSAL: AtomicBool = AtomicBool::new(false);

#[cfg(feature = "test-util")]
thread_local!(static THREAD_LIMIT: Cell<Option<FeatureLevel>> = const { Cell::new(None) });

/// Sets [`FeatureLevel::highest`] for this thread, so that a scenario can found a cluster at an earlier level. `None` ends that.
#[cfg(feature = "test-util")]
pub fn limit_thread_to(level: Option<FeatureLevel>) {
    THREAD_LIMIT.set(level);
}

/// Makes the whole process support [`FeatureLevel::REHEARSAL`].
#[cfg(feature = "test-util")]
pub fn enable_rehearsal() {
    HAS_REHEARSAL.store(true, Ordering::Relaxed);
}

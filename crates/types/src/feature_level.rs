//! Feature levels: one number for the stored formats, the rules of apply and the protocol between nodes.
//!
//! See "Why" in `docs/design/feature-levels.md`.

use std::fmt;
#[cfg(feature = "test-util")]
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::version::VERSION;

/// A feature level. A build supports all levels from [`FeatureLevel::FIRST`] to [`FeatureLevel::highest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// The level of version 0.1.0. Lower ones are those of development builds.
    pub const FIRST: Self = Self(5);
    /// The level after [`Self::FIRST`]. `docs/operations/upgrades.md` lists its changes.
    pub const SIX: Self = Self(6);
    /// The highest level of a release build.
    pub const LATEST: Self = Self::SIX;
    /// A level with another encoding, with which tests play the next release.
    #[cfg(feature = "test-util")]
    pub const REHEARSAL: Self = Self(Self::LATEST.0 + 1);

    /// The highest level that this process supports. Nothing is written by it: writers use the level of their broker group.
    #[must_use]
    pub fn highest() -> Self {
        #[cfg(feature = "test-util")]
        if HAS_REHEARSAL.load(Ordering::Relaxed) {
            return Self::REHEARSAL;
        }
        Self::LATEST
    }

    /// Checks that this process supports the level of `subject`, such as a file or a cluster.
    ///
    /// # Errors
    /// The level is too low or too high.
    pub fn check(self, subject: impl fmt::Display) -> Result<(), UnsupportedLevel> {
        if self < Self::FIRST {
            return Err(UnsupportedLevel::Obsolete { subject: subject.to_string(), level: self });
        }
        if self > Self::highest() {
            return Err(UnsupportedLevel::BuildTooOld { subject: subject.to_string(), level: self });
        }
        Ok(())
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

/// Something has a level that this build does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedLevel {
    /// The level is below [`FeatureLevel::FIRST`].
    #[error(
        "{subject} is from an earlier development build (feature level {level}), but Duolog {VERSION} supports levels from {} on: \
         use that build, or create a new cluster and copy the topics with `duolog link create`",
        FeatureLevel::FIRST
    )]
    Obsolete {
        /// What has the level.
        subject: String,
        /// Its level.
        level: FeatureLevel,
    },
    /// The level is above [`FeatureLevel::highest`].
    #[error(
        "{subject} needs feature level {level}, but Duolog {VERSION} supports levels up to {}: use a newer version, because a level \
         cannot be lowered",
        FeatureLevel::highest()
    )]
    BuildTooOld {
        /// What has the level.
        subject: String,
        /// Its level.
        level: FeatureLevel,
    },
}

/// Global, because it stands for a property of the binary.
#[cfg(feature = "test-util")]
static HAS_REHEARSAL: AtomicBool = AtomicBool::new(false);

/// Makes the whole process support [`FeatureLevel::REHEARSAL`].
#[cfg(feature = "test-util")]
pub fn enable_rehearsal() {
    HAS_REHEARSAL.store(true, Ordering::Relaxed);
}

//! Feature levels: one number for the stored formats, the rules of apply and the protocol between nodes.
//!
//! See "Why" in `docs/design/feature-levels.md`.

use std::fmt;
#[cfg(feature = "test-util")]
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::version::VERSION;

/// A feature level. A build runs at the levels from [`FeatureLevel::FIRST`] to [`FeatureLevel::highest`], and also opens the data of the
/// [legacy](FeatureLevel::is_legacy) ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// The level of commit 92ad59df.
    pub const ONE: Self = Self(1);
    /// The level of commit 5a2cc7db. No release has level 3 or 4.
    pub const TWO: Self = Self(2);
    /// The level of commit dbbda3a7, and the lowest at which a cluster runs.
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

    /// The levels whose data a release build opens, ascending.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..=Self::LATEST.0).map(Self).filter(|level| !level.is_unreleased())
    }

    /// Whether it is level 1 or 2. This build opens their data and replays their logs, but proposes nothing at them.
    #[must_use]
    pub fn is_legacy(self) -> bool {
        self == Self::ONE || self == Self::TWO
    }

    /// Whether only a development build can have written it.
    #[must_use]
    pub fn is_unreleased(self) -> bool {
        self < Self::FIRST && !self.is_legacy()
    }

    /// The level at which a cluster continues that has this one. A legacy one skips level 5, whose release cannot read its rows.
    #[must_use]
    pub fn continued(self) -> Self {
        if self.is_legacy() { Self::SIX } else { self }
    }

    /// Checks that this process opens the level of `subject`, such as a file.
    ///
    /// # Errors
    /// `Obsolete`, `BuildTooOld`.
    pub fn check(self, subject: impl fmt::Display) -> Result<(), UnsupportedLevel> {
        if self.is_unreleased() {
            return Err(UnsupportedLevel::Obsolete { subject: subject.to_string(), level: self });
        }
        if self > Self::highest() {
            return Err(UnsupportedLevel::BuildTooOld { subject: subject.to_string(), level: self });
        }
        Ok(())
    }

    /// Checks that this process can run beside `subject`, which is a node or a cluster at this level.
    ///
    /// # Errors
    /// As [`Self::check`], and `StillRunning`.
    pub fn check_peer(self, subject: impl fmt::Display) -> Result<(), UnsupportedLevel> {
        if self.is_legacy() {
            return Err(UnsupportedLevel::StillRunning { subject: subject.to_string(), level: self });
        }
        self.check(subject)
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
    /// No release has the level.
    #[error(
        "{subject} is from a development build (feature level {level}), whose data no release opens: use that build, or create a new \
         cluster and copy the topics with `duolog link create`"
    )]
    Obsolete {
        /// What has the level.
        subject: String,
        /// Its level.
        level: FeatureLevel,
    },
    /// A running node has a legacy level.
    #[error(
        "{subject} runs at feature level {level}, from which there is no rolling upgrade: stop all nodes, then start each with this version"
    )]
    StillRunning {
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

//! The stored results of one commit. Each step has its own files, so the directories of several machines can be merged.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// How a step has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Passed,
    Failed,
    /// The machine lacks the step's requirement.
    Skipped,
}

impl Outcome {
    /// The word in the table.
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
        }
    }
}

/// The last complete run of a step.
#[derive(Serialize, Deserialize)]
pub struct StepResult {
    pub outcome: Outcome,
    /// Includes what the step has built and installed.
    pub duration_s: u64,
    /// Why the step or some of its tests were skipped.
    pub skips: Vec<String>,
    /// What it has tested other than the commit.
    pub deviations: Vec<String>,
    /// The number of failed runs before this one.
    pub earlier_failures: u32,
}

impl StepResult {
    /// The number of failed runs, including this one.
    pub fn failures(&self) -> u32 {
        self.earlier_failures + u32::from(self.outcome == Outcome::Failed)
    }
}

/// A directory with results and logs.
pub struct Store {
    dir: PathBuf,
}

impl Store {
    /// Creates the directory if it is missing.
    pub fn open(dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self { dir: dir.to_path_buf() })
    }

    /// Returns `None` if the step has not run, or if its result was not written completely.
    pub fn load(&self, step: &str) -> Option<StepResult> {
        let bytes = fs::read(self.path(step, "json")).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Replaces the step's result.
    pub fn save(&self, step: &str, result: &StepResult) -> Result<()> {
        let path = self.path(step, "json");
        fs::write(&path, serde_json::to_vec(result)?).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The log of a run. No later run replaces the log of a failed one, which has its seed.
    pub fn log_path(&self, step: &str, earlier_failures: u32) -> PathBuf {
        self.path(step, &format!("{}.log", earlier_failures + 1))
    }

    fn path(&self, step: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", step.replace('/', ".")))
    }
}

//! Shows the progress of long operations. The cluster runs its jobs, so an interrupted command stops none.

use std::time::Duration;

use anyhow::{Context, bail};
use duolog_admin_api::{Backup, BackupJob, BackupJobState, segment};

use crate::connection::{Api, Retry};
use crate::terminal::output::{ProgressLines, size, word};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reports progress on standard error, at most every two seconds.
#[derive(Debug)]
pub struct Progress {
    verb: &'static str,
    lines: ProgressLines,
}

impl Progress {
    /// Each line starts with `verb`, such as "verified".
    #[must_use]
    pub fn new(verb: &'static str) -> Self {
        Self { verb, lines: ProgressLines::default() }
    }

    /// Prints a line if one is due. A total of 0 is unknown.
    pub fn show(&mut self, done_bytes: u64, total_bytes: u64) {
        self.lines.show(&format!("{} {}", self.verb, share(done_bytes, total_bytes)));
    }

    /// Polls a job until it ends. Returns its backup and its notes.
    pub(super) async fn follow(mut self, api: &Api, mut job: BackupJob) -> anyhow::Result<(Backup, Vec<String>)> {
        let api = api.with(api.limit(), Retry::Always);
        let path = format!("/backup-jobs/{}", segment(&job.id));
        let kind = word(job.kind);
        while job.state == BackupJobState::Running {
            self.show(job.done_bytes, job.total_bytes.unwrap_or(0));
            tokio::time::sleep(POLL_INTERVAL).await;
            let lost = || format!("cannot follow the {kind}; `duolog backup status` shows whether it goes on");
            job = api.get(&path).await.with_context(lost)?;
        }
        let Some(backup) = job.backup else { bail!("the {kind} failed: {}", job.error.unwrap_or_default()) };
        Ok((backup, job.notes))
    }
}

/// `1.0 MiB of 4.0 MiB (25 %)`. The total is an estimate, so it may be exceeded.
pub(super) fn share(done_bytes: u64, total_bytes: u64) -> String {
    if total_bytes == 0 {
        return size(done_bytes);
    }
    let total_bytes = total_bytes.max(done_bytes);
    format!("{} of {} ({} %)", size(done_bytes), size(total_bytes), done_bytes.saturating_mul(100) / total_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_allows_for_an_unknown_or_exceeded_total() {
        assert_eq!(share(1 << 20, 4 << 20), "1.0 MiB of 4.0 MiB (25 %)");
        assert_eq!(share(5, 0), "5 B");
        assert_eq!(share(9, 5), "9 B of 9 B (100 %)");
    }
}

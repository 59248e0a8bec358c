//! The end of a run: checks its history, and stores it if it is needed.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;

use anyhow::{Context, Result};
use duolog_checker::check::{self, Findings, Verdict};
use duolog_checker::history::History;

use crate::report::ReportNotes;

const HISTORY_FILE: &str = "history.jsonl";

pub struct Outcome {
    pub history: History,
    pub findings: Findings,
    pub remarks: ReportNotes,
}

/// A run that has reached its final read.
pub(crate) struct CompletedRun {
    pub history: History,
    pub remarks: ReportNotes,
    /// The first error of a client. Such a run never passes.
    pub client_error: Option<anyhow::Error>,
}

impl CompletedRun {
    /// Checks the history. Stores it in `dir` if the run has not passed, or with `keep`.
    ///
    /// # Errors
    /// A client has failed although no guarantee was violated, or the history cannot be written.
    pub(crate) fn check(self, dir: &Path, keep: bool) -> Result<Outcome> {
        let Self { history, mut remarks, client_error } = self;
        let findings = check::check(&history);
        if keep || client_error.is_some() || findings.verdict() != Verdict::Passed {
            store(&history, dir)?;
            remarks.kept = Some(dir.to_owned());
        }
        if let Some(error) = client_error {
            if findings.verdict() != Verdict::Violated {
                return Err(error.context(format!("a client has failed; the history is in {}", dir.display())));
            }
            // A loss often makes a client fail. The violation then says more than the client's error.
            remarks.notes.push(format!("{error:#}"));
        }
        Ok(Outcome { history, findings, remarks })
    }
}

fn store(history: &History, dir: &Path) -> Result<()> {
    let path = dir.join(HISTORY_FILE);
    let file = fs::create_dir_all(dir).and_then(|()| File::create(&path));
    let mut writer = BufWriter::new(file.with_context(|| format!("cannot write {}", path.display()))?);
    history.write(&mut writer)?;
    Ok(writer.flush()?)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use duolog_checker::history::{Event, Run, Subject};

    use super::*;

    /// Without events, it passes.
    fn completed_run(events: Vec<Event>, client_error: Option<anyhow::Error>) -> CompletedRun {
        let run = Run {
            seed: 1,
            subject: Subject::PlainKafka,
            node_count: 3,
            faults: Vec::new(),
            without_faults: true,
            load_begin_ms: 0,
            load_end_ms: 1_000,
            records_per_second: None,
            origin: None,
        };
        let history = History { run, topics: Vec::new(), message_topics: Vec::new(), events };
        CompletedRun { history, remarks: ReportNotes::default(), client_error }
    }

    #[test]
    fn a_failed_client_fails_the_run_and_keeps_the_history() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("run");
        let outcome = completed_run(Vec::new(), None).check(&dir, false).unwrap();
        assert_eq!((outcome.findings.verdict(), dir.exists()), (Verdict::Passed, false));

        let error = completed_run(Vec::new(), Some(anyhow!("blocked"))).check(&dir, false).err().unwrap();
        assert_eq!(format!("{error:#}"), format!("a client has failed; the history is in {}: blocked", dir.display()));
        assert!(dir.join(HISTORY_FILE).exists());
    }

    #[test]
    fn a_violation_is_reported_with_the_error_of_a_client() {
        let dir = tempfile::tempdir().unwrap();
        let events = vec![Event::NodeNotReady { node: 1, waited_ms: 60_000 }];
        let outcome = completed_run(events, Some(anyhow!("blocked"))).check(dir.path(), false).unwrap();
        assert_eq!(outcome.findings.verdict(), Verdict::Violated);
        assert_eq!(outcome.remarks.notes, ["blocked"]);
    }
}

//! What the nodes are doing, according to the lines of `duolog_commit_log::Activity` in their logs.
//!
//! A line reaches the log a few milliseconds after its event.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use jiff::Timestamp;

/// Follows the log of one node.
pub struct ActivityLog {
    file: File,
    /// The start of a line that is not complete yet.
    rest: Vec<u8>,
    /// The start times of the activities in progress, by name.
    running: BTreeMap<String, Vec<Timestamp>>,
    /// How long the last activity of each name took.
    durations: BTreeMap<String, Duration>,
    /// The names of the activities that have ended since the node's start.
    ended: BTreeSet<String>,
}

impl ActivityLog {
    pub fn open(log: &Path) -> Result<Self> {
        let file = File::open(log).with_context(|| format!("cannot open {}", log.display()))?;
        Ok(Self {
            file,
            rest: Vec::new(),
            running: BTreeMap::new(),
            durations: BTreeMap::new(),
            ended: BTreeSet::new(),
        })
    }

    /// Reads the new lines, and returns whether an activity of this name is in progress.
    pub fn is_running(&mut self, name: &str) -> Result<bool> {
        self.read()?;
        Ok(self.running.get(name).is_some_and(|starts| !starts.is_empty()))
    }

    pub fn last_duration(&self, name: &str) -> Option<Duration> {
        self.durations.get(name).copied()
    }

    /// Whether an activity of this name has ended since the node's start.
    pub fn has_ended(&self, name: &str) -> bool {
        self.ended.contains(name)
    }

    /// Ends all activities, after the node has stopped.
    pub fn reset(&mut self) -> Result<()> {
        self.read()?;
        self.rest.clear();
        self.running.clear();
        self.ended.clear();
        Ok(())
    }

    fn read(&mut self) -> Result<()> {
        self.file.read_to_end(&mut self.rest)?;
        let end = self.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let lines = Vec::from_iter(self.rest.drain(..end));
        for (time, verb, name) in String::from_utf8_lossy(&lines).lines().filter_map(parse) {
            let starts = self.running.entry(name.to_owned()).or_default();
            if verb == "began" {
                starts.push(time);
            } else if let Some(start) = starts.pop() {
                self.durations.insert(name.to_owned(), time.duration_since(start).unsigned_abs());
                self.ended.insert(name.to_owned());
            }
        }
        Ok(())
    }
}

/// The time, the verb and the name of an activity's line.
fn parse(line: &str) -> Option<(Timestamp, &str, &str)> {
    let (verb, name) = line.split_once(" activity: ")?.1.split_once(' ')?;
    Some((line.split(' ').next()?.parse().ok()?, verb, name))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn an_activity_runs_from_its_complete_first_line_to_its_last() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut log = ActivityLog::open(file.path()).unwrap();
        for (text, is_running) in [
            ("2027-01-04T11:30:06.400Z DEBUG task{name=\"log\"}: activity: began a dir", false),
            ("ect write\r\n2027-01-04T11:30:06.410Z DEBUG activity: ended packing\r\n", true),
            ("2027-01-04T11:30:06.425Z DEBUG activity: ended a direct write\r\n", false),
            ("2027-01-04T11:30:07.000Z DEBUG activity: began a direct write\r\n", true),
        ] {
            file.write_all(text.as_bytes()).unwrap();
            assert_eq!(log.is_running("a direct write").unwrap(), is_running, "{text}");
        }
        assert_eq!(log.last_duration("a direct write"), Some(Duration::from_millis(25)));
        assert!(log.has_ended("a direct write"));
        log.reset().unwrap();
        assert!(!log.is_running("a direct write").unwrap() && !log.has_ended("a direct write"));
    }
}

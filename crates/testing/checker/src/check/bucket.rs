//! Checks that backups work after the faults. A run whose tiered records never came from the bucket is inconclusive.

use super::{Findings, View};
use crate::history::Event;

pub fn check(view: &View, findings: &mut Findings) {
    for event in &view.history.events {
        match event {
            Event::BackupFailed { error } => findings.of_cluster("bucket", error.clone()),
            Event::Bucket(counts) => {
                findings.bucket = Some(*counts);
                if counts.tiered_records.is_some_and(|records| records == 0 || counts.read_bytes == 0) {
                    findings.inconclusive.push("no record was read from the bucket".to_owned());
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, clean, finds};
    use crate::check::{Verdict, check};
    use crate::history::{BucketCounts, Event};

    #[test]
    fn failed_backup_is_a_violation() {
        let mut fixture = Fixture::clean();
        fixture.history.events.push(Event::BackupFailed { error: "an object is missing".into() });
        finds(&fixture, "bucket");
    }

    #[test]
    fn tiered_topics_must_be_read_from_the_bucket() {
        for (tiered_records, read_bytes, verdict) in [
            (Some(5), 500, Verdict::Passed),
            (None, 0, Verdict::Passed),
            (Some(0), 500, Verdict::Inconclusive),
            (Some(5), 0, Verdict::Inconclusive),
        ] {
            let mut history = clean();
            history.events.push(Event::Bucket(BucketCounts { tiered_records, read_bytes, verified_backups: 1 }));
            assert_eq!(check(&history).verdict(), verdict, "{tiered_records:?} records, {read_bytes} bytes");
        }
    }
}

//! Checks that no node's resident memory has exceeded its limit.

use serde::Serialize;

use crate::check::{Findings, View};
use crate::history::Event;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct PeakMemory {
    pub resident_bytes: u64,
    pub limit_bytes: u64,
}

pub fn check(view: &View, findings: &mut Findings) {
    for event in &view.history.events {
        let &Event::PeakMemory { node, resident_bytes, limit_bytes } = event else { continue };
        findings.memory = findings.memory.max(Some(PeakMemory { resident_bytes, limit_bytes }));
        if resident_bytes > limit_bytes {
            let (peak_mib, limit_mib) = (resident_bytes.div_ceil(1 << 20), limit_bytes >> 20);
            findings
                .of_cluster("memory", format!("node {node} has used {peak_mib} MiB, with a limit of {limit_mib} MiB"));
        }
    }
    if findings.memory.is_some_and(|peak| peak.resident_bytes == 0) {
        findings.inconclusive.push("the memory of the nodes was not measured".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::Fixture;
    use crate::check::{Verdict, check};
    use crate::history::Event;

    #[test]
    fn the_peak_must_be_measured_and_within_the_limit() {
        for (resident_bytes, verdict) in [(0, Verdict::Inconclusive), (100, Verdict::Passed), (101, Verdict::Violated)]
        {
            let mut fixture = Fixture::clean();
            fixture.history.events.push(Event::PeakMemory { node: 1, resident_bytes, limit_bytes: 100 });
            assert_eq!(check(&fixture.history).verdict(), verdict);
        }
    }
}

//! Repair scheduler for suspected corrupt entries. It tracks the searches on other nodes and their waiters.
//!
//! ```text
//!  suspect ─▶ search ─┬─▶ intact: removed
//!               ▲     └─▶ failed: backoff ──▶ search again on the next report, or if there is a waiter
//!               └──────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Consumers, Raft and each scrubber pass keep hitting an entry that no node can provide. It must not delay the entries
//! that can be repaired.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_types::LogIndex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Backoff after a failed search. Much shorter than the timeout of Raft's reader, which therefore spans several
/// searches.
const BACKOFF: Duration = Duration::from_secs(2);

/// Notified when the entry is intact.
pub(crate) type Waiter = oneshot::Sender<()>;

/// The entries under repair, including those whose search failed.
#[derive(Default)]
pub(crate) struct Repairs {
    cases: BTreeMap<LogIndex, Case>,
}

struct Case {
    waiters: Vec<Waiter>,
    /// End of the backoff; `None` during a search.
    backoff_until: Option<Instant>,
    has_failed: bool,
}

impl Repairs {
    /// Records a suspected entry. Returns whether to search for it now; if so, [`Repairs::ended`] must follow.
    pub(crate) fn suspect(&mut self, index: LogIndex, waiter: Option<Waiter>, now: Instant) -> bool {
        let new = || Case { waiters: Vec::new(), backoff_until: Some(now), has_failed: false };
        let case = self.cases.entry(index).or_insert_with(new);
        case.waiters.extend(waiter);
        let is_due = case.backoff_until.is_some_and(|until| until <= now);
        if is_due {
            case.backoff_until = None;
        }
        is_due
    }

    /// Whether an earlier search for the entry failed.
    pub(crate) fn has_failed(&self, index: LogIndex) -> bool {
        self.cases.get(&index).is_some_and(|case| case.has_failed)
    }

    /// The entry with waiters whose backoff ends first, and that time.
    pub(crate) fn next_due(&self) -> Option<(Instant, LogIndex)> {
        let is_awaited = |case: &Case| case.waiters.iter().any(|waiter| !waiter.is_closed());
        let awaited = self.cases.iter().filter(|(_, case)| is_awaited(case));
        awaited.filter_map(|(index, case)| Some((case.backoff_until?, *index))).min()
    }

    /// Ends a search. Waiters are notified if the entry is intact or deleted. Otherwise they wait for the next search,
    /// because the node that has the entry may be temporarily unreachable.
    pub(crate) fn ended(&mut self, index: LogIndex, is_intact: bool, now: Instant) {
        let Some(mut case) = self.cases.remove(&index) else { return };
        if is_intact {
            for waiter in case.waiters {
                // The waiter may have timed out.
                let _ = waiter.send(());
            }
        } else {
            case.waiters.retain(|waiter| !waiter.is_closed());
            self.cases.insert(index, Case { backoff_until: Some(now + BACKOFF), has_failed: true, ..case });
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    const ENTRY: LogIndex = LogIndex(7);

    fn waiter() -> (Waiter, oneshot::Receiver<()>) {
        oneshot::channel()
    }

    #[test]
    fn waiters_share_one_repair() {
        let mut repairs = Repairs::default();
        let now = Instant::now();
        assert!(repairs.suspect(ENTRY, None, now));
        let (first, mut first_hears) = waiter();
        let (second, mut second_hears) = waiter();
        assert!(!repairs.suspect(ENTRY, Some(first), now));
        assert!(!repairs.suspect(ENTRY, Some(second), now));
        assert!(repairs.suspect(LogIndex(8), None, now), "another entry is searched concurrently");
        assert_eq!(repairs.next_due(), None, "the search is in flight");
        repairs.ended(ENTRY, true, now);
        assert_eq!((first_hears.try_recv(), second_hears.try_recv()), (Ok(()), Ok(())));
        assert!(repairs.suspect(ENTRY, None, now), "corrupt again");
    }

    #[test]
    fn unrepairable_entry_is_retried_after_backoff() {
        let mut repairs = Repairs::default();
        let now = Instant::now();
        assert!(repairs.suspect(ENTRY, None, now));
        assert!(!repairs.has_failed(ENTRY));
        repairs.ended(ENTRY, false, now);
        assert!(repairs.has_failed(ENTRY));
        let later = now + BACKOFF;
        assert!(!repairs.suspect(ENTRY, None, later - Duration::from_millis(1)));
        assert_eq!(repairs.next_due(), None, "no waiters");
        assert!(repairs.suspect(ENTRY, None, later));
        let (waiter, mut hears) = waiter();
        assert!(!repairs.suspect(ENTRY, Some(waiter), later));
        repairs.ended(ENTRY, false, later);
        assert_eq!(hears.try_recv(), Err(TryRecvError::Empty), "its holder may be temporarily unreachable");
        assert_eq!(repairs.next_due(), Some((later + BACKOFF, ENTRY)), "due after the backoff");
        assert!(repairs.suspect(ENTRY, None, later + BACKOFF));
        repairs.ended(ENTRY, true, later + BACKOFF);
        assert_eq!(hears.try_recv(), Ok(()));
        assert!(!repairs.has_failed(ENTRY));
    }

    #[test]
    fn repair_is_skipped_without_waiters() {
        let mut repairs = Repairs::default();
        let now = Instant::now();
        assert!(repairs.suspect(ENTRY, None, now));
        repairs.ended(ENTRY, false, now);
        let (waiter, hears) = waiter();
        assert!(!repairs.suspect(ENTRY, Some(waiter), now));
        drop(hears);
        assert_eq!(repairs.next_due(), None);
    }
}

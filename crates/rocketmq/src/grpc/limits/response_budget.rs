//! Limits on responses that clients have not read yet. A response that makes no progress for too long is aborted, so a
//! client that never reads holds memory only temporarily.
//!
//! One task periodically scans all open responses. A promptly read response costs one map entry, and no task or timer.
//!
//! Unread bytes are also accounted. A host gets no new messages while its unread bytes exceed the remaining budget. No
//! host can therefore take much more than half of the budget, and a host that keeps up is always served. Because a host
//! may be a proxy, its clients without unread bytes are still served while an eighth of the budget is free.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::grpc::request_context::RequestContext;

/// How long a response may make no progress. It allows for the largest message on a slow link.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Scans per timeout period. A timeout is detected at most one scan interval late.
const SCANS: u32 = 4;

/// Budget for message bytes in open responses, across all hosts.
const BYTES_MAX: usize = 256 << 20;
/// Interval and number of capacity checks.
const CAPACITY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const CAPACITY_CHECKS: u32 = 20;

/// A front end's open responses.
pub(crate) struct UnreadResponses {
    idle_timeout: Duration,
    bytes: Mutex<Bytes>,
    open: Mutex<HashMap<u64, Weak<dyn Watched>>>,
    next: AtomicU64,
}

/// Message bytes in open responses.
#[derive(Default)]
struct Bytes {
    all: usize,
    /// By host, and by client of a host.
    of: HashMap<Reader, usize>,
}

/// A host, or one of its clients.
type Reader = (String, Option<String>);

/// Accounts a response's bytes until dropped.
pub(crate) struct BudgetGuard {
    responses: Arc<UnreadResponses>,
    readers: [Reader; 2],
    bytes: usize,
}

/// A type-erased open response.
trait Watched: Send + Sync {
    /// Aborts the response if no item was read for `idle_timeout`.
    fn scan(&self, now: Instant, idle_timeout: Duration);
}

/// A response's remaining items, in order.
pub(crate) struct UnreadItems<T> {
    response: Arc<Remaining<T>>,
    /// The registry and this response's key; `None` if it never had items.
    watched: Option<(Arc<UnreadResponses>, u64)>,
}

struct Remaining<T>(Mutex<Left<T>>);

struct Left<T> {
    items: IntoIter<T>,
    /// Item count and time at the last observed progress.
    seen: (usize, Instant),
    on_timeout: Option<Box<dyn FnOnce(Vec<T>) + Send>>,
    /// Set until the timeout has been reported to the client.
    is_aborted: bool,
}

impl UnreadResponses {
    pub(crate) fn new(idle_timeout: Duration) -> Self {
        Self { idle_timeout, bytes: Mutex::default(), open: Mutex::default(), next: AtomicU64::new(0) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.lock().all
    }

    /// Whether a client may get more messages.
    pub(crate) fn has_capacity(&self, context: &RequestContext) -> bool {
        let bytes = self.bytes.lock();
        let [of_host, of_client] = readers(context).map(|reader| bytes.of.get(&reader).copied().unwrap_or_default());
        let left = BYTES_MAX.saturating_sub(bytes.all);
        of_host <= left || of_client == 0 && left > BYTES_MAX / 8
    }

    /// Like `has_capacity`, but waits briefly for capacity.
    pub(crate) async fn wait_for_capacity(&self, context: &RequestContext) -> bool {
        for _ in 0..CAPACITY_CHECKS {
            if self.has_capacity(context) {
                return true;
            }
            sleep(CAPACITY_CHECK_INTERVAL).await;
        }
        false
    }

    /// Accounts a response to a client.
    pub(crate) fn count(self: &Arc<Self>, context: &RequestContext, bytes: usize) -> BudgetGuard {
        let readers = readers(context);
        let mut counted = self.bytes.lock();
        counted.all += bytes;
        for reader in &readers {
            *counted.of.entry(reader.clone()).or_default() += bytes;
        }
        BudgetGuard { responses: self.clone(), readers, bytes }
    }

    fn scan(&self, now: Instant) {
        // Scan outside the lock, because aborting a response takes other locks.
        let open: Vec<Arc<dyn Watched>> = self.open.lock().values().filter_map(Weak::upgrade).collect();
        for response in open {
            response.scan(now, self.idle_timeout);
        }
    }
}

impl Drop for BudgetGuard {
    fn drop(&mut self) {
        let mut counted = self.responses.bytes.lock();
        counted.all -= self.bytes;
        for reader in &self.readers {
            if let Some(own) = counted.of.get_mut(reader) {
                *own -= self.bytes;
                if *own == 0 {
                    counted.of.remove(reader);
                }
            }
        }
    }
}

fn readers(context: &RequestContext) -> [Reader; 2] {
    let host = &context.session().host;
    [(host.to_string(), None), (host.to_string(), Some(context.client_id.clone()))]
}

/// Scans the open responses until the front end stops.
pub(crate) async fn run(responses: Arc<UnreadResponses>, stop: CancellationToken) {
    let mut ticks = interval(responses.idle_timeout / SCANS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => responses.scan(Instant::now()),
            () = stop.cancelled() => return,
        }
    }
}

impl<T: Send + 'static> UnreadItems<T> {
    /// `on_timeout` receives the remaining items if the client reads nothing for too long.
    pub(crate) fn new(
        responses: &Arc<UnreadResponses>,
        items: Vec<T>,
        on_timeout: impl FnOnce(Vec<T>) + Send + 'static,
    ) -> Self {
        let seen = (items.len(), Instant::now());
        let left = Left { items: items.into_iter(), seen, on_timeout: Some(Box::new(on_timeout)), is_aborted: false };
        let response = Arc::new(Remaining(Mutex::new(left)));
        let watched = (seen.0 > 0).then(|| {
            let number = responses.next.fetch_add(1, Ordering::Relaxed);
            let weak: Weak<Remaining<T>> = Arc::downgrade(&response);
            responses.open.lock().insert(number, weak);
            (responses.clone(), number)
        });
        Self { response, watched }
    }

    /// The next item.
    ///
    /// # Errors
    /// Returned once after the response was aborted.
    pub(crate) fn next(&self) -> Result<Option<T>, Status> {
        let mut left = self.response.0.lock();
        if std::mem::take(&mut left.is_aborted) {
            return Err(Status::deadline_exceeded("response aborted: the client did not read it in time"));
        }
        Ok(left.items.next())
    }

    /// Takes all remaining items.
    pub(crate) fn take(&self) -> Vec<T> {
        self.response.0.lock().items.by_ref().collect()
    }
}

impl<T> Drop for UnreadItems<T> {
    fn drop(&mut self) {
        if let Some((responses, number)) = &self.watched {
            responses.open.lock().remove(number);
        }
    }
}

impl<T: Send> Watched for Remaining<T> {
    fn scan(&self, now: Instant, idle_timeout: Duration) {
        let mut left = self.0.lock();
        let (before, since) = left.seen;
        let count = left.items.len();
        if count < before {
            left.seen = (count, now);
            return;
        }
        if count == 0 || now.saturating_duration_since(since) < idle_timeout {
            return;
        }
        let Some(on_timeout) = left.on_timeout.take() else { return };
        left.is_aborted = true;
        let rest: Vec<T> = left.items.by_ref().collect();
        drop(left);
        on_timeout(rest);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tonic::Code;
    use tonic::metadata::MetadataMap;

    use super::*;

    #[tokio::test]
    async fn unread_response_times_out() {
        let responses = Arc::new(UnreadResponses::new(Duration::from_millis(50)));
        let (on_timeout, timed_out) = oneshot::channel();
        let unread = UnreadItems::new(&responses, vec![1, 2, 3], |rest| on_timeout.send(rest).unwrap());
        assert_eq!(unread.next().unwrap(), Some(1));
        let stop = CancellationToken::new();
        let scanning = tokio::spawn(run(responses, stop.clone()));
        assert_eq!(timed_out.await.unwrap(), [2, 3]);
        assert_eq!(unread.next().unwrap_err().code(), Code::DeadlineExceeded);
        assert_eq!(unread.next().unwrap(), None, "the error is reported once");
        stop.cancel();
        scanning.await.unwrap();
    }

    #[test]
    fn active_reader_loses_nothing() {
        let responses = Arc::new(UnreadResponses::new(TIMEOUT));
        let unread = UnreadItems::new(&responses, vec![1, 2, 3], |_| panic!("the reader was not slow"));
        let started_at = Instant::now();
        assert_eq!(unread.next().unwrap(), Some(1));
        responses.scan(started_at + 2 * TIMEOUT);
        assert_eq!(unread.next().unwrap(), Some(2), "one was taken since");
        responses.scan(started_at + 3 * TIMEOUT);
        responses.scan(started_at + 4 * TIMEOUT - Duration::from_millis(1));
        assert_eq!(unread.take(), [3]);
        responses.scan(started_at + 9 * TIMEOUT);
        assert_eq!(unread.next().unwrap(), None);
    }

    #[test]
    fn stalled_reader_leaves_capacity_for_others() {
        let context = |host: u8, client_id: &str| {
            let mut context = RequestContext::at([10, 0, 0, host], MetadataMap::new());
            context.client_id = client_id.to_owned();
            context
        };
        let (greedy, neighbour, other) = (context(1, "a"), context(1, "b"), context(2, "c"));
        let responses = Arc::new(UnreadResponses::new(TIMEOUT));
        let mut unread = Vec::new();
        while responses.has_capacity(&greedy) {
            unread.push(responses.count(&greedy, BYTES_MAX / 8));
        }
        assert_eq!(unread.len(), 5, "half, and what is above it with the last");
        let read = responses.count(&other, BYTES_MAX / 8);
        assert!(
            responses.has_capacity(&other) && !responses.has_capacity(&greedy) && responses.has_capacity(&neighbour)
        );
        let more = [1, 2].map(|_| responses.count(&neighbour, BYTES_MAX / 8));
        let another = context(1, "of many names");
        assert!(!responses.has_capacity(&another) && responses.has_capacity(&context(3, "d")), "nothing is left");
        drop((unread, read, more));
        assert!(responses.has_capacity(&greedy) && responses.bytes.lock().of.is_empty());
    }

    #[test]
    fn read_or_dropped_responses_are_not_tracked() {
        let responses = Arc::new(UnreadResponses::new(TIMEOUT));
        let timed_out = Arc::new(Mutex::new(Vec::new()));
        let on_timeout = || {
            let timed_out = timed_out.clone();
            move |rest: Vec<i32>| timed_out.lock().extend(rest)
        };
        let started_at = Instant::now();
        let empty = UnreadItems::new(&responses, Vec::new(), on_timeout());
        assert_eq!((empty.next().unwrap(), responses.open.lock().len()), (None, 0));
        let (kept, dropped) = (
            UnreadItems::new(&responses, vec![1], on_timeout()),
            UnreadItems::new(&responses, vec![2, 3], on_timeout()),
        );
        assert_eq!(responses.open.lock().len(), 2);
        drop(dropped);
        assert_eq!(responses.open.lock().len(), 1);
        responses.scan(started_at + TIMEOUT / 2);
        assert!(timed_out.lock().is_empty(), "not timed out yet");
        for _ in 0..2 {
            responses.scan(started_at + 2 * TIMEOUT);
            assert_eq!(*timed_out.lock(), [1], "once");
        }
        drop(kept);
        assert!(responses.open.lock().is_empty());
    }
}

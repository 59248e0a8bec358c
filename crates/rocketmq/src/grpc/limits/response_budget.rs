//! Limits on responses that clients have not read yet. A response that makes no progress for too long is aborted, so a
//! client that never reads holds memory only temporarily.
//!
//! One task periodically scans all open responses. A promptly read response costs one map entry, and no task or timer.
//!
//! Unread bytes count in the pool of responses. A connection without room there gets no new messages.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use duolog_broker::resources::{PoolKind, Reservation};
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::grpc::request_context::RequestContext;

/// How long a response may make no progress. It allows for the largest message on a slow link.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Scans per timeout period. A timeout is detected at most one scan interval late.
const SCANS: u32 = 4;

const CAPACITY_WAIT: Duration = Duration::from_secs(1);

/// A front end's open responses.
pub(crate) struct UnreadResponses {
    idle_timeout: Duration,
    open: Mutex<HashMap<u64, Weak<dyn Watched>>>,
    next: AtomicU64,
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
        Self { idle_timeout, open: Mutex::default(), next: AtomicU64::new(0) }
    }

    fn scan(&self, now: Instant) {
        // Scan outside the lock, because aborting a response takes other locks.
        let open: Vec<Arc<dyn Watched>> = self.open.lock().values().filter_map(Weak::upgrade).collect();
        for response in open {
            response.scan(now, self.idle_timeout);
        }
    }
}

impl RequestContext {
    /// Whether the client may get more messages.
    pub(crate) fn has_capacity(&self) -> bool {
        self.client.available_bytes(PoolKind::Responses) > 0
    }

    /// Like `has_capacity`, but waits briefly. The leader, which reads the messages, may be another node.
    pub(crate) async fn wait_for_capacity(&self) -> bool {
        timeout(CAPACITY_WAIT, self.client.reserve(PoolKind::Responses, 1)).await.is_ok()
    }

    /// Counts a response to the client.
    pub(crate) fn count_response(&self, bytes: usize) -> Reservation {
        self.client.count_sent(bytes);
        self.client.count(PoolKind::Responses, bytes)
    }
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
    use duolog_broker::resources::{Limits, Resources};
    use duolog_types::Protocol;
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
        let resources = Resources::new(Limits { response_bytes: 256 << 20, ..Limits::default() });
        let context = |host: u8| {
            let mut context = RequestContext::at([10, 0, 0, host], MetadataMap::new());
            context.client = resources.forwarded(context.session(), Protocol::Rocketmq);
            context
        };
        let greedy = context(1);
        let neighbour = context(1);
        let other = context(2);
        let mut unread = Vec::new();
        while greedy.has_capacity() {
            unread.push(greedy.count_response(32 << 20));
        }
        assert_eq!(unread.len(), 4, "half of the pool");
        unread.extend([&neighbour, &other].map(|context| context.count_response(1 << 20)));
        assert!(other.has_capacity() && neighbour.has_capacity() && !greedy.has_capacity());
        drop(unread);
        assert!(greedy.has_capacity());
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
        let kept = UnreadItems::new(&responses, vec![1], on_timeout());
        let dropped = UnreadItems::new(&responses, vec![2, 3], on_timeout());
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

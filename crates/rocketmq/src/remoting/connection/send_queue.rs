//! The queues in which a connection's sends wait to be forwarded.
//!
//! A queue has one call in flight, so its sends reach the leader in order. Those that arrive meanwhile share the next call.
//! The oldest send makes that call, so a queue needs no task. A queue never repeats a send.
//!
//! Several calls in flight would need sequence numbers at the leader. One queue for all connections would let a slow
//! send delay other clients. A connection with one send in flight still pays for a call per send.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{BrokerGroupId, Session, TopicId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};

/// A call takes no further send once it has this size.
const CALL_BYTES: usize = 4 << 20;
/// A call waits for the senders of the previous one for half of its duration, and at most this long. Otherwise they would split
/// into two halves, and each would wait for the other's flush.
const LINGER_MAX: Duration = Duration::from_millis(5);

/// The queues of a connection. Topics have different ack points, so they share none.
#[derive(Default)]
pub(crate) struct SendQueues(Mutex<BTreeMap<(BrokerGroupId, TopicId), Arc<SendQueue>>>);

impl SendQueues {
    /// The queue of a topic's partitions in one broker group. A new queue replaces the unused ones.
    pub(crate) fn get(&self, group: BrokerGroupId, topic: TopicId) -> Arc<SendQueue> {
        let mut queues = self.0.lock();
        if !queues.contains_key(&(group, topic)) {
            queues.retain(|_, queue| Arc::strong_count(queue) > 1 || queue.lingers_until().is_some());
        }
        queues.entry((group, topic)).or_default().clone()
    }
}

/// A send for another node.
pub(crate) struct QueuedSend {
    pub(crate) session: Session,
    pub(crate) command: Command,
    /// It is not forwarded after this time.
    pub(crate) deadline: Instant,
}

type Responder = oneshot::Sender<Result<Command>>;

#[derive(Default)]
pub(crate) struct SendQueue {
    state: Mutex<State>,
    /// Held during a call. Its waiters have the order of [`State::waiting`].
    turn: tokio::sync::Mutex<()>,
    /// Notified when the expected sends have arrived.
    filled: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(QueuedSend, Responder)>,
    /// The next call waits for this many sends, until `linger_until`.
    expected_count: usize,
    linger_until: Option<Instant>,
}

/// The sends of one call.
struct Batch {
    session: Session,
    commands: Vec<Command>,
    responders: Vec<Responder>,
    /// Whether it has left sends in the queue.
    is_full: bool,
}

impl SendQueue {
    /// Forwards a send, which takes its position in the first poll. `call` returns one result per command.
    ///
    /// # Errors
    /// The send's own error, or that of its call. `SERVICE_NOT_AVAILABLE` if earlier calls have lasted until its deadline.
    ///
    /// # Cancel safety
    /// The send may still take effect. The other sends of its call may fail with an unknown outcome.
    pub(crate) async fn forward<F: Future<Output = Result<Vec<Result<Command>>>>>(
        &self,
        send: QueuedSend,
        call: impl Fn(Session, Vec<Command>) -> F,
    ) -> Result<Command> {
        let unknown = || RemotingError::new(codes::SYSTEM_ERROR, "the send has no result; it may have taken effect");
        let mut response = self.push(send);
        loop {
            let _turn = tokio::select! {
                biased;
                result = &mut response => return result.unwrap_or_else(|_| Err(unknown())),
                turn = self.turn.lock() => turn,
            };
            self.linger().await;
            let Some(Batch { session, commands, responders, is_full }) = self.take_batch() else { continue };
            let count = commands.len();
            let started_at = Instant::now();
            let results = call(session, commands).await.unwrap_or_else(|error| vec![Err(error); count]);
            self.expect_senders(if is_full { 0 } else { count }, started_at.elapsed());
            for (responder, result) in responders.into_iter().zip(results) {
                drop(responder.send(result));
            }
        }
    }

    fn push(&self, send: QueuedSend) -> oneshot::Receiver<Result<Command>> {
        let (responder, response) = oneshot::channel();
        let mut state = self.state.lock();
        state.waiting.push_back((send, responder));
        if state.waiting.len() == state.expected_count {
            self.filled.notify_waiters();
        }
        response
    }

    async fn linger(&self) {
        // The other sends of the same read have yet to be polled.
        yield_now().await;
        let filled = self.filled.notified();
        if let Some(until) = self.lingers_until() {
            // The call starts either way.
            let _ = timeout_at(until, filled).await;
        }
    }

    fn lingers_until(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.linger_until.filter(|until| state.waiting.len() < state.expected_count && Instant::now() < *until)
    }

    fn expect_senders(&self, count: usize, call_time: Duration) {
        let mut state = self.state.lock();
        state.expected_count = state.waiting.len() + count;
        state.linger_until = Some(Instant::now() + (call_time / 2).min(LINGER_MAX));
    }

    /// Takes the oldest sends of one session. If the oldest has expired, it only rejects that one.
    fn take_batch(&self) -> Option<Batch> {
        let now = Instant::now();
        let mut state = self.state.lock();
        if let Some((_, responder)) = state.waiting.pop_front_if(|(send, _)| send.deadline < now) {
            let remark = "the leader has not responded to earlier sends in time: this message was not stored";
            drop(responder.send(Err(RemotingError::new(codes::SERVICE_NOT_AVAILABLE, remark))));
            return None;
        }
        let session = state.waiting.front()?.0.session.clone();
        let mut commands = Vec::new();
        let mut responders = Vec::new();
        let mut bytes = 0;
        while bytes < CALL_BYTES
            && let Some((send, responder)) =
                state.waiting.pop_front_if(|(send, _)| send.session == session && send.deadline >= now)
        {
            bytes += size_bytes(&send.command);
            commands.push(send.command);
            responders.push(responder);
        }
        Some(Batch { session, commands, responders, is_full: !state.waiting.is_empty() })
    }
}

fn size_bytes(command: &Command) -> usize {
    command.fields.size_bytes()
        + command.language.len()
        + command.remark.as_ref().map_or(0, String::len)
        + command.body.len()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use duolog_types::Principal;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const CALL_TIME: Duration = Duration::from_millis(20);

    #[test]
    fn replaced_field_counts_towards_the_queue() {
        let mut command = Command::success();
        command.fields.insert("topic", &"a".repeat(100_000));
        command.fields.insert("topic", "b");
        assert!(size_bytes(&command) > 100_000);
    }

    fn session(listener: &str) -> Session {
        Session::new(Principal::Anonymous, [127, 0, 0, 1].into(), listener.into())
    }

    fn send(opaque: i32) -> QueuedSend {
        let command = Command { opaque, ..Command::success() };
        QueuedSend { session: session("a"), command, deadline: Instant::now() + 100 * CALL_TIME }
    }

    /// A leader that responds to each send with its command. It fails a call that has a negative `opaque`.
    #[derive(Default)]
    struct Leader {
        queue: SendQueue,
        calls: RefCell<Vec<Vec<i32>>>,
    }

    impl Leader {
        async fn serve(&self, commands: Vec<Command>) -> Result<Vec<Result<Command>>> {
            self.calls.borrow_mut().push(commands.iter().map(|command| command.opaque).collect());
            sleep(CALL_TIME).await;
            if commands.iter().any(|command| command.opaque < 0) {
                return Err(RemotingError::new(codes::SYSTEM_ERROR, "no response"));
            }
            Ok(commands.into_iter().map(Ok).collect())
        }

        /// Returns the `opaque` of the response, or the error code.
        async fn forward(&self, send: QueuedSend) -> Result<i32, i32> {
            let result = self.queue.forward(send, |_, commands| self.serve(commands)).await;
            result.map(|response| response.opaque).map_err(|error| error.code)
        }

        async fn burst(&self, after_ms: u64, sends: Vec<QueuedSend>) -> Vec<Result<i32, i32>> {
            sleep(Duration::from_millis(after_ms)).await;
            join_all(sends.into_iter().map(|send| self.forward(send))).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_at_its_size_and_at_another_session() {
        let leader = Leader::default();
        let mut sends: Vec<_> = (0..6).map(send).collect();
        sends[1].command.body = vec![0_u8; CALL_BYTES].into();
        sends[4].session = session("b");
        assert_eq!(leader.burst(0, sends).await, [0, 1, 2, 3, 4, 5].map(Ok::<i32, i32>));
        assert_eq!(leader.calls.take(), [vec![0, 1], vec![2, 3], vec![4], vec![5]]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_call_is_not_repeated_and_an_expired_send_is_not_forwarded() {
        let leader = Leader::default();
        let expiring = QueuedSend { deadline: Instant::now() + CALL_TIME / 2, ..send(3) };
        let (first, second) =
            tokio::join!(leader.burst(0, vec![send(-1), send(1)]), leader.burst(5, vec![send(2), expiring, send(4)]));
        assert_eq!(first, [Err(codes::SYSTEM_ERROR); 2]);
        assert_eq!(second, [Ok(2), Err(codes::SERVICE_NOT_AVAILABLE), Ok(4)]);
        assert_eq!(leader.calls.take(), [vec![-1, 1], vec![2], vec![4]]);
    }

    #[tokio::test(start_paused = true)]
    async fn senders_that_wait_for_their_results_come_to_share_each_call() {
        let leader = &Leader::default();
        let sender = |opaque: i32, pause_ms: u64| async move {
            for _ in 0..3 {
                leader.burst(pause_ms, vec![send(opaque)]).await;
            }
        };
        tokio::join!(sender(0, 1), sender(1, 3));
        assert_eq!(leader.calls.take(), [vec![0], vec![1, 0], vec![0, 1], vec![1]]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_sender_does_not_linger() {
        let leader = Leader::default();
        let started_at = Instant::now();
        for opaque in 0..3 {
            assert_eq!(leader.forward(send(opaque)).await, Ok(opaque));
        }
        assert!(started_at.elapsed() < 3 * CALL_TIME + LINGER_MAX);
    }

    #[test]
    fn only_unused_queues_are_dropped() {
        let queues = SendQueues::default();
        let get = |topic: u8| queues.get(BrokerGroupId(1), TopicId([topic; 16]));
        let used = get(0);
        (1..10).for_each(|topic| drop(get(topic)));
        assert!(Arc::ptr_eq(&used, &get(0)));
        assert_eq!(queues.0.lock().len(), 2);
    }
}

//! The verification of a partition: a job at its leader compares it with the source's committed records.
//!
//! Each request collects what the job has found since the previous one. A job ends when the requests stop. If no job has a request's
//! cursor, as after a leader change or a lost response, a new one continues from there.

mod comparison;
mod reader;
mod scan;

use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::{DifferenceKind, Verified, VerifyPartition};
use duolog_broker::api::TopicRef;
use duolog_broker::{Call, CallOptions, CallResult, CallService};
use duolog_state::rows::MirrorStop;
use duolog_types::TopicPartition;
use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::copy::with_remedies;
use crate::{LinkError, Links};
use scan::Scan;

const STEP: Duration = Duration::from_secs(3);
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// A job ends after this time without a request.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The jobs of a node that wait for their next request. One more ends the oldest.
const WAITING_MAX: usize = 8;

impl Links {
    /// Runs one step of a partition's comparison with the source.
    pub fn verify(&self, name: String, request: VerifyPartition) -> BoxFuture<'_, Result<Verified, LinkError>> {
        Box::pin(async move {
            self.find(&name)?;
            let topic = self.broker.metadata().topic(&TopicRef::Name(request.topic.clone()))?;
            let Some(partition) = topic.partitions.get(request.partition as usize) else {
                return Err(LinkError::NotFound(format!(
                    "topic {:?} has no partition {}",
                    topic.name, request.partition
                )));
            };
            self.broker.calls().call_leader(partition.broker_group, Step { link: name, request }).await
        })
    }
}

/// Makes this node verify the partitions that it leads.
pub(crate) fn register(links: &Arc<Links>) {
    links.broker.calls().register::<Step>(&Arc::new(Verifier { links: links.clone(), waiting: Mutex::default() }));
}

struct Verifier {
    links: Arc<Links>,
    /// With the request that continues each, the oldest first.
    waiting: Mutex<Vec<(Step, Job)>>,
}

impl CallService for Verifier {
    const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(25));
    type Error = LinkError;

    fn is_transient(error: &LinkError) -> bool {
        <Links as CallService>::is_transient(error)
    }
}

impl Verifier {
    fn take(&self, step: &Step) -> Option<Job> {
        let mut waiting = self.waiting.lock();
        let index = waiting.iter().position(|(next, _)| next == step)?;
        Some(waiting.remove(index).1)
    }

    fn keep(&self, next: Step, job: Job) {
        let mut waiting = self.waiting.lock();
        if waiting.len() == WAITING_MAX {
            waiting.remove(0);
        }
        waiting.push((next, job));
    }
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    link: String,
    request: VerifyPartition,
}

impl Step {
    /// Stops the mirror, so that its status and a planned promotion know of the difference. A promoted topic is marked instead.
    async fn stop_if_different(&self, links: &Links, verified: &Verified) -> Result<(), LinkError> {
        // The stable end of a source may go back after an election. The copying finds a real truncation.
        let difference = verified.differences.iter().find(|found| found.kind != DifferenceKind::SourceEnd);
        let Some(difference) = difference else { return Ok(()) };
        let topic = links.copied_topics(&self.link).into_iter().find(|topic| topic.name == self.request.topic);
        let Some(topic) = topic else {
            return Ok(links.broker.mirrors().mark_diverged(self.link.clone(), self.request.topic.clone()).await?);
        };
        let partition = TopicPartition { topic: topic.id, partition: self.request.partition };
        let cause = format!("a verification has failed at offset {}: {}", difference.offset, difference.kind);
        let term = links.term(links.broker.metadata().host_of(partition)?)?;
        Ok(term.stop(vec![(partition, MirrorStop::Diverged(with_remedies(&topic, cause)))]).await?)
    }
}

impl Call for Step {
    const NAME: &'static str = "link.verify";
    type Service = Verifier;
    type Response = Verified;

    async fn serve(mut self, verifier: &Verifier) -> CallResult<Self> {
        let mut job = match verifier.take(&self) {
            Some(job) => job,
            None => {
                let opened = timeout(OPEN_TIMEOUT, Scan::open(&verifier.links, &self.link, &self.request)).await;
                let late = |_| LinkError::Source(format!("the source did not respond within {OPEN_TIMEOUT:?}"));
                Job::start(opened.map_err(late)??)
            }
        };
        job.requested.notify_one();
        // Without an outcome, the job has expired. The next request then starts another.
        let outcome = timeout(STEP, &mut job.outcome).await;
        let is_running = outcome.is_err();
        if let Ok(Ok(Err(error))) = outcome {
            return Err(error);
        }
        let verified = job.take_report();
        self.stop_if_different(&verifier.links, &verified).await?;
        if is_running && verified.cursor.is_some() {
            self.request.cursor = verified.cursor;
            verifier.keep(self, job);
        }
        Ok(verified)
    }
}

/// A running scan. Dropping it ends the scan.
struct Job {
    report: Arc<Mutex<Verified>>,
    requested: Arc<Notify>,
    outcome: oneshot::Receiver<Result<(), LinkError>>,
}

impl Job {
    fn start(scan: Scan) -> Self {
        let (mut sender, outcome) = oneshot::channel();
        let requested = Arc::new(Notify::new());
        let job = Self { report: scan.report.clone(), requested: requested.clone(), outcome };
        let idle = async move { while timeout(IDLE_MAX, requested.notified()).await.is_ok() {} };
        let task = async move {
            let outcome = tokio::select! {
                biased;
                () = sender.closed() => return,
                () = idle => return,
                outcome = scan.run() => outcome,
            };
            drop(sender.send(outcome));
        };
        tokio::spawn(task.boxed());
        job
    }

    fn take_report(&self) -> Verified {
        let mut report = self.report.lock();
        let empty = Verified { cursor: report.cursor, ..Verified::default() };
        std::mem::replace(&mut *report, empty)
    }
}

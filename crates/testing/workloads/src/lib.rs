//! The RocketMQ clients of the simulation and of the chaos runner, for gRPC and for the remoting protocol.
//!
//! ```text
//!   Load ────────────────────▶ Drain ─────────────────────▶ Over
//!   producers, consumers,      consumers and checks go on,   all stop
//!   acks withheld on purpose   until nothing is outstanding
//! ```
//!
//! Each request is recorded as successful, rejected or unknown. [`duolog_checker::check::messages`] checks the history.
//! The caller creates the topics, and reads them with a Kafka client.

mod access;
mod codec;
mod context;
mod grpc;
mod pace;
mod remoting;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use duolog_checker::history::messages::MessageEvent;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

pub use access::{Access, Signer};
pub use codec::value_of_record;
use context::{CALL_LIMIT, Context, PAUSE, Phase};
pub use context::{Node, Setup};
pub use grpc::DEAD_LETTER_READERS;

/// The longest time without progress after the faults. A half message is checked every 30 s, so a check lost in the
/// last fault delays it by that much.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
/// No redelivery follows an idle time that exceeds the invisible time by this much.
const SILENCE_MARGIN: Duration = Duration::from_secs(3);
/// The time for producers to learn the outcomes of their last messages after the load.
const PRODUCERS_LIMIT: Duration = Duration::from_secs(45);

/// The running clients. Dropping it cancels them.
pub struct MessageClients {
    context: Arc<Context>,
    producers: JoinSet<()>,
    others: JoinSet<()>,
}

impl MessageClients {
    /// Starts the clients as tasks of the current runtime.
    pub fn start(setup: Setup) -> Self {
        let context = Arc::new(Context::new(setup));
        let (mut producers, mut others) = (JoinSet::new(), JoinSet::new());
        grpc::spawn(&context, &mut producers, &mut others);
        remoting::spawn(&context, &mut producers, &mut others);
        Self { context, producers, others }
    }

    /// Stops the producers. Consumers acknowledge every message from now on.
    pub fn end_load(&self) {
        self.context.enter(Phase::Drain);
    }

    /// Waits for up to `limit` until nothing is outstanding, and stops the clients. All nodes must be up.
    ///
    /// # Errors
    /// The producers did not stop, or a client panicked. The checkers report what stays outstanding.
    pub async fn drain(self, limit: Duration) -> Result<()> {
        self.end_load();
        let Self { context, producers, others } = self;
        timeout(context.scale(PRODUCERS_LIMIT), join(producers))
            .await
            .context("the RocketMQ producers did not stop")??;
        let (ledger, begin) = (&context.ledger, Instant::now());
        let silence = context.setup.invisible + SILENCE_MARGIN + 2 * context.setup.skew;
        while !(ledger.silence() >= silence && ledger.try_close())
            && ledger.stands_still().min(begin.elapsed()) < context.scale(STANDSTILL_MAX)
            && begin.elapsed() < limit
        {
            sleep(PAUSE).await;
        }
        context.record(MessageEvent::Drained { waited_ms: begin.elapsed().as_millis() as u64, owed: ledger.owed() });
        context.enter(Phase::Over);
        join(others).await
    }
}

/// Sends a request that changes nothing to both listeners of a node. Wrong settings would otherwise look like violations.
///
/// # Errors
/// A listener does not respond, or the gRPC listener rejects the signature.
pub async fn check_access(access: &Access, node: &Node) -> Result<()> {
    let failed = |address: &str| format!("cannot use the RocketMQ listener at {address}");
    let grpc = async { timeout(CALL_LIMIT, grpc::check_access(access, &node.grpc)).await? };
    grpc.await.with_context(|| failed(&node.grpc))?;
    let remoting = async { timeout(CALL_LIMIT, remoting::check_access(access, &node.remoting)).await? };
    remoting.await.with_context(|| failed(&node.remoting))
}

async fn join(mut tasks: JoinSet<()>) -> Result<()> {
    while let Some(ended) = tasks.join_next().await {
        ended.context("a RocketMQ client failed")?;
    }
    Ok(())
}

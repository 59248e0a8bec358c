//! The scan for due transaction checks. A node runs one for both protocols, because a scan claims the checks it finds.

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::messages::{DeferredHandle, TransactionCheck};
use duolog_broker::api::properties::PRODUCER_GROUP_HEADER;
use futures_util::future::BoxFuture;

/// Pause between two scans, while there are half messages.
const SCAN_PAUSE: Duration = Duration::from_millis(500);

/// The producers of one protocol, on all nodes.
pub trait Producers: Send + Sync {
    /// Sends each check to one producer. Returns the checks that reached a producer, each with its number of earlier
    /// checks. The next scan waits for it, so it must not wait long for a node or a client.
    fn send_checks(&self, checks: Vec<TransactionCheck>) -> BoxFuture<'_, Vec<(DeferredHandle, u32)>>;
}

/// Sends the due transaction checks of the partitions that this node leads, and records those that reached a producer.
/// It never returns. Run it at most once per node.
///
/// A half message with [`PRODUCER_GROUP_HEADER`] goes to `remoting`, and any other to `grpc`. `None` means that this node
/// does not serve the protocol. Its half messages are not checked while this node leads their partitions.
pub async fn check_transactions(
    broker: Broker,
    grpc: Option<Arc<dyn Producers>>,
    remoting: Option<Arc<dyn Producers>>,
) {
    loop {
        broker.deferred().wait_for_half_messages().await;
        let due = broker.deferred().due_checks().await;
        let (classic, others): (Vec<_>, Vec<_>) = due.into_iter().partition(is_classic);
        tokio::join!(send(&broker, grpc.clone(), others), send(&broker, remoting.clone(), classic));
        tokio::time::sleep(SCAN_PAUSE).await;
    }
}

fn is_classic(check: &TransactionCheck) -> bool {
    check.record.headers.iter().any(|header| header.key == PRODUCER_GROUP_HEADER.as_bytes())
}

async fn send(broker: &Broker, producers: Option<Arc<dyn Producers>>, checks: Vec<TransactionCheck>) {
    if checks.is_empty() {
        return;
    }
    let Some(producers) = producers else { return };
    let sent = producers.send_checks(checks).await;
    if !sent.is_empty() {
        broker.deferred().record_checks(&sent).await;
    }
}

//! The steps of a planned shutdown during which the node still serves its clients.

use std::time::Duration;

use duolog_broker::Broker;
use tokio::time::sleep;

use crate::config::NodeConfig;
use crate::node::signals::ShutdownSignals;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for a shutdown signal, and moves the clients to other nodes.
pub async fn prepare_on_signal(config: &NodeConfig, broker: &Broker, signals: &mut ShutdownSignals) {
    let signal = signals.next().await;
    tracing::info!(signal, "received a shutdown signal");
    // Transfer leadership first, so that no current leader rejects requests and long polls complete.
    tracing::info!("transferring leadership to other nodes before shutdown");
    broker.transfer_leaderships().await;
    if config.broker.shutdown_wait_max_ms > 0 {
        tokio::select! {
            () = wait_for_route_refresh(broker, Duration::from_millis(config.broker.route_refresh_interval_ms)) => {}
            signal = signals.next() => tracing::info!(signal, "received a second shutdown signal"),
            () = sleep(Duration::from_millis(config.broker.shutdown_wait_max_ms)) => {
                tracing::warn!("stopping after broker.shutdown_wait_max_ms: sends of RocketMQ clients may fail until their next route refresh");
            }
        }
    }
}

/// Forwards the requests of RocketMQ clients until they have routes without this node, which was removed from the cluster.
pub async fn prepare_after_removal(config: &NodeConfig, broker: &Broker, signals: &mut ShutdownSignals) {
    broker.transfer_leaderships().await;
    let interval = Duration::from_millis(config.broker.route_refresh_interval_ms);
    let wait = broker.metadata().route_refresh_wait(broker.node_id(), interval).await;
    let wait = wait.min(Duration::from_millis(config.broker.shutdown_wait_max_ms));
    if wait.is_zero() {
        return;
    }
    tracing::info!(
        wait_seconds = wait.as_secs(),
        "this node was removed; waiting for RocketMQ clients to refresh their routes"
    );
    tokio::select! {
        () = sleep(wait) => {}
        signal = signals.next() => tracing::info!(signal, "received a shutdown signal"),
    }
}

/// It does not wait if the clients have no cluster to move to, as when all nodes stop.
async fn wait_for_route_refresh(broker: &Broker, interval: Duration) {
    let mut is_logged = false;
    while broker.metadata().has_majority_without_this_node() {
        let wait = broker.metadata().route_refresh_wait(broker.node_id(), interval).await;
        if wait.is_zero() {
            return;
        }
        if !is_logged {
            is_logged = true;
            tracing::info!(
                wait_seconds = wait.as_secs(),
                "waiting for RocketMQ clients to refresh their routes; a second signal ends the wait"
            );
        }
        sleep(wait.min(CHECK_INTERVAL)).await;
    }
}

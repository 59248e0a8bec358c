//! The bootstrap super user of a cluster, taken from the node's config.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use tokio::time::{Instant, sleep};

use crate::config::BootstrapUser;
use crate::controller::Controller;

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

/// Creates the user once the catalog is ready, unless an enabled super user exists. Every node tries; the first one wins.
pub(crate) async fn create(controller: Controller, first: BootstrapUser) {
    let command = CatalogCommand::InitUser { name: first.name.clone(), user: first.user };
    loop {
        if controller.metadata.unready().is_empty() {
            if controller.metadata.catalog().has_administrator() {
                return;
            }
            let deadline = Instant::now() + TIMEOUT;
            match controller.propose(command.clone(), deadline).await {
                Ok(Response::AccessChanged { .. }) => {
                    tracing::info!(user = first.name, "created the first super user");
                    return;
                }
                Ok(Response::Unchanged) => return,
                Ok(other) => {
                    tracing::error!(user = first.name, response = %other, "failed to create the first super user");
                    return;
                }
                Err(error) => tracing::debug!(%error, "failed to create the first super user; retrying"),
            }
        }
        sleep(PAUSE).await;
    }
}

/// Logs a warning if ACLs are enforced, and no user can be sure to change them.
pub(crate) async fn warn_without_administrator(controller: Controller) {
    while !controller.metadata.unready().is_empty() {
        sleep(PAUSE).await;
    }
    if !controller.metadata.catalog().has_administrator() {
        tracing::warn!(
            "the cluster enforces ACLs and has no enabled super user: set auth.init_user, and restart a node"
        );
    }
}

//! The bootstrap super user of a cluster, taken from the node's config.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::{CatalogCommand, Command};
use duolog_types::{BrokerGroupId, FlushPolicy, Secret, User, UserStatus, UserType};
use tokio::time::{Instant, sleep};

use crate::node::broker::Broker;

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

/// The user that is created when the cluster has no users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapUser {
    /// Its name.
    pub name: String,
    /// Its secret.
    pub secret: Secret,
}

/// Creates the user once the catalog is ready, unless users exist. Every node tries; the first one wins.
pub(crate) async fn create(broker: Broker, first: BootstrapUser) {
    let user = User { secret: first.secret, user_type: UserType::Super, status: UserStatus::Enabled };
    let command = Command::Catalog(CatalogCommand::InitUser { name: first.name.clone(), user });
    loop {
        if broker.is_ready() {
            if broker.catalog().users().next().is_some() {
                return;
            }
            let deadline = Instant::now() + TIMEOUT;
            match broker.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await {
                Ok(Response::AccessChanged { .. }) => {
                    tracing::info!(user = first.name, "created the first super user");
                    return;
                }
                Ok(Response::Unchanged) => return,
                Ok(other) => {
                    tracing::error!(user = first.name, response = ?other, "failed to create the first super user");
                    return;
                }
                Err(error) => tracing::debug!(%error, "failed to create the first super user; retrying"),
            }
        }
        sleep(PAUSE).await;
    }
}

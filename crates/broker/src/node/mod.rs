//! The broker of a node: it builds the services, starts their tasks, and stops them.

mod events;
mod leader_tasks;
mod replicas;
pub(crate) mod start;
#[cfg(feature = "test-util")]
pub(crate) mod term_probe;

use std::ops::Deref;
use std::time::Duration;

use duolog_resources::{Admission, Client, TooManyConnections};
use duolog_types::{Principal, Protocol, Session, UserType};
use tokio::sync::watch;

use crate::config::BrokerConfigValue;
use crate::operations::Operations;
use crate::services::Services;

/// The broker of a node; a clone is a handle. It dereferences to the [`Services`] of the message path.
///
/// Any node accepts any request. A request that needs another leader returns [`crate::BrokerError::NotLeader`] or
/// [`crate::BrokerError::NotCoordinator`]. Catalog changes are forwarded.
#[derive(Clone)]
pub struct Broker(Operations);

impl Deref for Broker {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.0
    }
}

impl Broker {
    /// Longest time that the client ports stay closed while the node loads topics, groups and users. Until then its
    /// metadata may be as old as its previous start. Kafka brokers also wait, so clients treat an unknown topic as deleted.
    /// Without a quorum the ports open after this timeout, and clients get an error.
    pub const METADATA_LOAD_TIMEOUT: Duration = Duration::from_secs(5);

    /// The config among [`crate::Settings::broker_configs`] whose value follows the topology.
    pub const REPLICATION_FACTOR_CONFIG: &'static str = "default.replication.factor";

    /// What the broker does for operators.
    #[must_use]
    pub fn operations(&self) -> &Operations {
        &self.0
    }

    /// The node's configs under their Kafka names.
    #[must_use]
    pub fn broker_configs(&self) -> Vec<BrokerConfigValue> {
        let mut configs = self.settings.broker_configs.clone();
        if let Some(factor) = configs.iter_mut().find(|config| config.name == Self::REPLICATION_FACTOR_CONFIG) {
            factor.value = self.replicas.topic_environment().replicas.to_string();
            factor.default = Some(factor.value.clone());
        }
        configs
    }

    /// Registers an authenticated connection of a protocol that allows `connections_max`. No limit applies to a super user.
    ///
    /// # Errors
    /// It is over a limit, and must be closed.
    pub fn connect(
        &self,
        session: &Session,
        protocol: Protocol,
        connections_max: usize,
    ) -> Result<Client, TooManyConnections> {
        let is_super =
            |name| self.metadata.catalog().user(name).is_some_and(|row| row.user.user_type == UserType::Super);
        let admission = match &session.principal {
            // All of them may come through one proxy.
            Principal::Anonymous => Admission::Limited,
            Principal::User(name) if !is_super(name) => Admission::ShareOf(connections_max),
            Principal::User(_) | Principal::Node => Admission::Always,
        };
        self.resources.connect(session, protocol, admission)
    }

    /// The reasons why this node cannot serve clients; empty if it is ready.
    #[must_use]
    pub fn unready(&self) -> Vec<String> {
        let mut reasons = self.metadata.unready();
        // A mismatch with a minority explains nothing, and does not make this node unready.
        if !reasons.is_empty() {
            reasons.extend(self.replicas.cluster.tls_mismatches());
        }
        if self.replicas.cluster.has_unpublished_addresses() {
            reasons.push("not ready: the cluster has not stored the new addresses of this node yet".to_owned());
        }
        reasons
    }

    /// Waits up to `limit` until the metadata cache has caught up after the start.
    pub async fn wait_until_loaded(&self, limit: Duration) {
        self.metadata.wait_until_loaded(limit).await;
    }

    /// Set when the node must stop.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.replicas.cluster.fatal()
    }

    /// Transfers all leaderships before a planned stop, and notifies waiting requests.
    pub async fn transfer_leaderships(&self) {
        self.replicas.cluster.transfer_leaderships().await;
    }

    /// Stops cleanly: transfers leadership, flushes, and marks the stop as clean. Blocks.
    ///
    /// # Errors
    /// A flush failed.
    pub fn stop(&self) -> std::io::Result<()> {
        self.replicas.cluster.stop().inspect(|()| self.record_exit(None))
    }

    /// Like [`Broker::stop`], but on the caller's runtime. For the simulation.
    ///
    /// # Errors
    /// A flush failed.
    #[cfg(feature = "test-util")]
    pub async fn stop_here(&self) -> std::io::Result<()> {
        self.replicas.cluster.stop_here().await.inspect(|()| self.record_exit(None))
    }

    /// Whether the power-loss guard keeps a local replica from voting. For the simulation.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        !self.replicas.cluster.guard().guarded().is_empty()
    }

    /// Whether this node serves clients, see [`Broker::unready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.unready().is_empty()
    }
}

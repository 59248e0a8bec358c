//! Overrides for tests, including how a node connects to its peers. A production broker uses [`Hooks::default`], which
//! changes nothing.

use std::sync::Arc;
use std::time::Duration;

use duolog_net::Network;
use duolog_node::InjectedBugs;
use openraft::Config;

/// A test's overrides for a node.
#[derive(Clone, Default)]
pub struct Hooks {
    /// The network between nodes.
    pub network: Network,
    /// Changes openraft's configuration before it is checked.
    pub configure: Option<fn(&mut Config)>,
    /// Founds a cluster without waiting for an earlier one that knows this node.
    pub skip_founding_delay: bool,
    /// Called during state recovery, after the logs are compared and before the state is copied.
    pub before_copy: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Overrides the maximum lag, in bytes, of a voter that holds back the purge mark.
    pub behind_bytes_max: Option<u64>,
    /// Overrides the time without a new entry after which renewals may replace heartbeats.
    pub idle_after: Option<Duration>,
    /// Injected bugs.
    pub injected_bugs: InjectedBugs,
}

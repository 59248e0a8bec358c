//! When and on which cluster a run takes place.

use std::collections::BTreeSet;

use duolog_admin_api::Cluster;
use duolog_checker::history::Origin;

use crate::client::Bootstrap;

/// The origin of a run that starts now, on a broker that tells only its cluster id.
pub fn of_kafka(cluster_id: String, bootstrap: &Bootstrap) -> Origin {
    let started_at = format!("{:.0}", jiff::Timestamp::now());
    Origin { started_at, versions: BTreeSet::new(), cluster: cluster_id, addresses: bootstrap.to_string() }
}

pub fn of_duolog(cluster: Cluster, bootstrap: &Bootstrap) -> Origin {
    let versions = cluster.nodes.into_iter().filter_map(|node| node.version).collect();
    Origin { versions, ..of_kafka(format!("{} ({})", cluster.name, cluster.id.unwrap_or_default()), bootstrap) }
}

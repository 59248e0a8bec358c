//! The requests that read a cluster's configs, groups, ACLs and inventory for a link. Each makes one attempt.

mod acls;
mod groups;
mod inventory;
mod topic_configs;

pub use groups::{GroupOffset, ListedGroup};
pub use topic_configs::{DescribedConfig, DescribedConfigs};

//! Shared types: ids, offsets, durability, topic and group configs, users, ACLs and limits.
//!
//! This crate uses no IO, clock or entropy. Its terms are defined in `docs/concepts/glossary.md`.

// Cargo compiles this crate early, because nearly all others depend on it.
#[cfg(not(target_os = "linux"))]
compile_error!("Duolog builds and runs only on Linux. On this system, use its container image: see README.md.");

mod access;
pub mod allocation;
pub mod blocking;
mod broker_switch;
pub mod bucket;
mod config;
mod durability;
mod endpoint;
pub mod events;
pub mod feature_level;
mod group_config;
mod hash;
mod ids;
mod invisible;
mod latency;
pub mod limits;
pub mod link;
mod list;
pub mod loss;
mod machine_rooms;
mod nearest;
mod partitioner;
mod quota;
mod share_config;
pub mod split;
mod time;
mod topic_config;
pub mod topology;
mod transaction;
mod version;

pub use access::{
    AccessError, Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, Action, PatternType,
    Principal, Secret, Session, User, UserStatus, UserType, check_user_name, is_allowed, is_allowed_on_any,
};
pub use access::{EncryptedSecret, Password, ScramMechanism, ScramVerifier, check_access_key};
pub use broker_switch::BrokerSwitch;
pub use config::{ConfigError, ConfigKey, ConfigSource, ConfigValue};
pub use durability::{AckPoint, Durability, FlushMode, FlushPolicy, ReplicationMode, VisibilityPoint};
pub use endpoint::{
    BrokerPorts, DEFAULT_LISTENER, Endpoint, HTTP_ADDRESSES_TAG, Protocol, format_address, is_loopback,
};
pub use feature_level::FeatureLevel;
pub use group_config::{
    AssignmentStrategy, ConsumptionMode, ConsumptionOrder, ConsumptionStart, GROUP_CONFIG_KEYS, GroupConfig,
    GroupTiming, RequestMode, RetryPolicy,
};
pub use hash::{SplitMix64, fnv1a, fnv1a_extend};
pub use ids::{
    BatchLocation, BrokerGroupId, DeliveryId, Incarnation, LeaderEpoch, LogIndex, NodeId, Offset, ProducerEpoch,
    ProducerId, Term, TimestampMs, TopicId, TopicPartition,
};
pub use invisible::has_invisible_part;
pub use latency::{LatencyCounts, LatencyHistogram};
pub use list::list;
pub use machine_rooms::MachineRooms;
pub use nearest::nearest;
pub use partitioner::{GroupHash, Partitioner, PlaceBy, partition_of_key};
pub use quota::{ClientQuotas, QuotaChange, QuotaEntity, QuotaError, QuotaKind, QuotaName};
pub use share_config::{ShareConfig, ShareStart};
pub use time::millis;
pub use topic_config::{
    CompactionConfig, MessageType, PartitionAccess, QueueSettings, TOPIC_CONFIG_KEYS, TieringConfig, TimestampType,
    TopicConfig, TopicEnvironment, TopicPermission, broker_config_name, topic_config_name,
};
pub use transaction::{
    IsolationLevel, ProducerIdentity, TransactionError, TransactionMarker, TransactionNumber, TransactionOutcome,
    TransactionVersion, TransactionalId,
};
pub use version::{VERSION, quick_build_notice};

//! The requests and responses of the HTTP admin API, which the console and the command line use.
//!
//! # Conventions
//!
//! - Every path starts with [`PREFIX`]. Bodies are JSON, and a request with a body needs no `Content-Type`.
//! - Any node responds for the whole cluster. What a node that did not respond would know is `null`, and a response that may lack
//!   rows names the reasons in `warnings`.
//! - A time (`…_ms`) counts milliseconds since 1970 unless it is a duration. Hashes and producer ids are strings, because a
//!   JavaScript number has 53 bits.
//! - A failure has a status of 400 or more and an [`Error`] as its body. A success has the status 200, or 204 if it has no body.
//! - A name in a path is written by [`segment`].
//!
//! # Endpoints
//!
//! | request | query (`?`) or body | response |
//! |---|---|---|
//! | `GET /openapi.json` | | the OpenAPI document |
//! | `GET /session` | | [`Identity`]; 401 if a login is needed |
//! | `POST /session` | [`Login`] | [`Identity`], and a cookie |
//! | `DELETE /session` | | |
//! | `GET /addresses` | | [`Addresses`]; any user may call it, and no other node is called |
//! | `GET /cluster` | | [`Cluster`] |
//! | `PATCH /cluster` | [`AlterCluster`] | [`Balance`] |
//! | `GET /cluster/activity` | ?[`ActivityQuery`] | [`Activity`] |
//! | `GET /cluster/events` | ?[`EventQuery`] | [`EventList`] |
//! | `GET`, `PATCH /cluster/expiry` | [`AlterExpiry`] | [`Expiry`], for `GET` |
//! | `GET /cluster/state-hashes` | ?[`StateHashQuery`] | [`StateHashes`] |
//! | `GET`, `POST /cluster/upgrade` | [`Upgrade`] | [`FeatureLevels`]; 409 if a node is too old, 503 if one is down |
//! | `POST /cluster/recovery` | [`RecoverCluster`] | [`Recovery`]; 409 if a lost node responds, or a silent one is not named |
//! | `GET /durability` | ?[`TopicFilter`] | [`DurabilityReport`] |
//! | `GET /losses` | | [`LossList`] |
//! | `GET /losses/{id}` | | [`LossReport`] |
//! | `GET /losses/{id}/records` | ?[`LostRecordQuery`] | [`LostRecords`] |
//! | `POST /losses/{id}/replay` | [`ReplayLoss`] | [`ReplayedLoss`] |
//! | `POST /losses/{id}/dismiss` | | |
//! | `GET /nodes/{node}/diagnostics` | | [`Diagnostics`] |
//! | `GET /nodes/{node}/config` | | [`NodeSettings`] |
//! | `GET`, `PATCH /nodes/{node}/log-level` | [`AlterLogLevel`] | [`NodeLogLevel`] |
//! | `GET /nodes/{node}/can-stop` | | [`StopCheck`] |
//! | `POST /nodes/{node}/drain` | [`Drain`] | [`Outcome`] |
//! | `GET`, `POST /nodes/{node}/cleaning` | | [`Cleaning`]; `POST` starts one |
//! | `GET`, `POST /nodes/{node}/recovery` | | [`Outcome`]: what is at risk, empty unless guarded; `POST` accepts the loss |
//! | `POST /nodes/{node}/admission` | | [`Outcome`]; 409 unless the node is a member or waits to join |
//! | `POST /nodes/{node}/removal` | [`RemoveNode`] | [`Balance`] |
//! | `DELETE /nodes/{node}/removal` | | |
//! | `GET`, `PATCH /balancer` | [`AlterBalancer`] | [`Balance`] |
//! | `POST /balancer/cancel` | [`CancelMoves`] | [`Balance`] |
//! | `POST /broker-groups/{broker_group}/move` | [`MoveBrokerGroup`] | [`Balance`] |
//! | `POST /broker-groups/{broker_group}/split` | [`SplitBrokerGroup`] | [`SplitPlan`] |
//! | `GET /bucket` | | [`BucketStatus`] |
//! | `POST /bucket/adoption` | | [`Outcome`] |
//! | `GET /backups` | | [`BackupList`] |
//! | `POST /backups` | [`CreateBackup`] | [`BackupJob`] |
//! | `DELETE /backups/{id}` | | |
//! | `POST /backups/{id}/verify` | | [`BackupJob`] |
//! | `POST /backups/{id}/restore` | [`RestoreTopic`] | [`BackupJob`] |
//! | `GET /backup-jobs/{id}` | | [`BackupJob`] |
//! | `PATCH /backup-schedule` | [`AlterBackupSchedule`] | [`BackupSchedule`] |
//! | `GET /links` | | [`LinkList`] |
//! | `POST /links` | [`CreateLink`] | [`Assessment`] |
//! | `GET /links/{name}` | | [`LinkStatus`] |
//! | `PATCH /links/{name}` | [`AlterLink`] | [`LinkView`] |
//! | `DELETE /links/{name}` | ?[`DeleteLink`] | [`DeletedLink`] |
//! | `POST /links/{name}/verify` | [`VerifyPartition`] | [`Verified`] |
//! | `POST /links/{name}/promote` | [`PromoteTopics`] | [`Promotions`] |
//! | `GET /topics` | | [`TopicList`] |
//! | `POST /topics` | [`CreateTopic`] | [`CreatedTopic`] |
//! | `GET /topics/{topic}` | ?[`Page`] | [`TopicDetails`] |
//! | `DELETE /topics/{topic}` | | |
//! | `GET /topics/{topic}/lite-topics` | ?[`LiteTopicQuery`] | [`LiteTopics`] |
//! | `POST /topics/{topic}/partitions` | [`GrowTopic`] | |
//! | `GET`, `PATCH /topics/{topic}/configs` | [`AlterConfigs`] | [`Configs`] or [`AlteredConfigs`] |
//! | `GET`, `PATCH /topic-defaults` | [`AlterConfigs`] | [`Configs`] or [`AlteredConfigs`], by their names as topic configs |
//! | `POST /topics/{topic}/records` | [`Produce`] | [`Produced`] |
//! | `POST /topics/{topic}/records/raw` | ?[`RawRecord`]; the body is the value | [`Produced`] |
//! | `GET /topics/{topic}/records` | ?[`ReadQuery`] | [`Records`] |
//! | `GET /topics/{topic}/messages` | ?[`SearchQuery`] | [`SearchResult`] |
//! | `GET /topics/{topic}/partitions/{partition}/records/{offset}/trace` | | [`Trace`] |
//! | `POST /topics/{topic}/partitions/{partition}/records/{offset}/resend` | [`Resend`] | [`Resent`] |
//! | `POST /topics/{topic}/partitions/{partition}/records/{offset}/deliver` | [`Deliver`] | [`Delivered`] |
//! | `GET /clients` | ?[`ClientQuery`] | [`ClientList`], after one second |
//! | `GET /producers` | | [`ProducerList`] |
//! | `GET /groups` | | [`GroupList`] |
//! | `GET /groups/{group}` | ?[`Page`] | [`GroupDetails`] |
//! | `DELETE /groups/{group}` | | |
//! | `GET`, `PATCH /groups/{group}/configs` | [`AlterConfigs`] | [`Configs`] or [`AlteredConfigs`] |
//! | `POST /groups/{group}/offsets/reset` | [`ResetOffsets`] | [`OffsetReset`] |
//! | `GET /groups/{group}/dead-letters` | ?[`ReadQuery`] | [`Records`]; empty if the group has none |
//! | `GET /transactions` | ?[`ListQuery`] | [`Transactions`] |
//! | `GET /transactions/kafka/{id}` | | [`KafkaTransaction`] |
//! | `POST /transactions/kafka/{id}/abort` | | |
//! | `GET /transactions/half/{id}` | | [`HalfMessageDetails`]; 400 if `id` is not the id of a half message |
//! | `POST /transactions/half/{id}/commit`, `…/rollback`, `…/resume` | | |
//! | `GET /delayed-messages` | ?[`ListQuery`] | [`DelayedMessages`] |
//! | `GET /users` | | [`UserList`] |
//! | `POST`, `PATCH /users/{name}` | [`UserChange`] | `POST` creates, `PATCH` alters |
//! | `DELETE /users/{name}` | | |
//! | `GET /acls` | ?[`AclQuery`] | [`AclList`] |
//! | `POST /acls` | [`AclList`] | |
//! | `POST /acls/delete` | [`AclList`]: exactly these | [`AclList`]: those that existed |
//! | `GET /quotas` | | [`QuotaList`] |
//! | `PATCH /quotas` | [`QuotaUpdate`] | [`QuotaList`] |
//! | `POST /quotas/delete` | [`QuotaEntity`] | [`QuotaList`] |

mod backups;
mod balancer;
mod clients;
mod cluster;
mod common;
mod diagnostics;
mod durability;
mod events;
mod expiry;
mod groups;
mod link_verify;
mod links;
mod losses;
mod node_settings;
mod nodes;
mod records;
mod security;
mod topics;
mod transactions;
pub mod units;
mod upgrade;
mod usage;

pub use backups::*;
pub use balancer::*;
pub use clients::*;
pub use cluster::*;
pub use common::*;
pub use diagnostics::*;
pub use durability::*;
pub use events::*;
pub use expiry::*;
pub use groups::*;
pub use link_verify::*;
pub use links::*;
pub use losses::*;
pub use node_settings::*;
pub use nodes::*;
pub use records::*;
pub use security::*;
pub use topics::*;
pub use transactions::*;
pub use upgrade::*;
pub use usage::*;

//! The rows of cluster links, which exist from level 2 on.

use duolog_types::link::{Link, LinkLogin, LinkTls, Promotion};
use duolog_types::{EncryptedSecret, LeaderEpoch, Offset, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use super::converted;
use crate::rows::MirrorRow;

#[derive(Serialize, Deserialize)]
pub(super) struct OldLink {
    name: String,
    bootstrap: Vec<String>,
    source_cluster_id: String,
    tls: Option<LinkTls>,
    login: Option<OldLogin>,
    topics: String,
    exclude_topics: String,
    groups: String,
    exclude_groups: String,
    skip_deleted: String,
    copies_acls: bool,
    throttle_bytes_per_second: u64,
    sync_interval_ms: u64,
    is_paused: bool,
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct OldLogin {
    mechanism: String,
    user: String,
    password: EncryptedSecret,
}

#[derive(Serialize, Deserialize)]
pub(super) struct OldPromotion {
    source_id: Option<TopicId>,
    ends: Vec<Offset>,
    at: TimestampMs,
}

#[derive(Serialize, Deserialize)]
pub(super) struct OldMirrorRow {
    start: Offset,
    epochs: Vec<(Offset, LeaderEpoch)>,
    skipped: i64,
    has_caught_up: bool,
    complete_at: TimestampMs,
}

impl From<Link> for OldLink {
    fn from(link: Link) -> Self {
        Self {
            name: link.name,
            bootstrap: link.bootstrap,
            source_cluster_id: link.source_cluster_id,
            tls: link.tls,
            login: link.login.map(|LinkLogin { mechanism, user, password, .. }| OldLogin { mechanism, user, password }),
            topics: link.topics,
            exclude_topics: link.exclude_topics,
            groups: link.groups,
            exclude_groups: link.exclude_groups,
            skip_deleted: link.skip_deleted,
            copies_acls: link.copies_acls,
            throttle_bytes_per_second: link.throttle_bytes_per_second,
            sync_interval_ms: link.sync_interval_ms,
            is_paused: link.is_paused,
            version: link.version,
        }
    }
}

impl From<OldLink> for Link {
    fn from(link: OldLink) -> Self {
        Self {
            name: link.name,
            bootstrap: link.bootstrap,
            source_cluster_id: link.source_cluster_id,
            tls: link.tls,
            login: link.login.map(|OldLogin { mechanism, user, password }| LinkLogin {
                mechanism,
                user,
                password,
                token_endpoint: None,
                scope: None,
            }),
            topics: link.topics,
            exclude_topics: link.exclude_topics,
            groups: link.groups,
            exclude_groups: link.exclude_groups,
            skip_deleted: link.skip_deleted,
            copies_acls: link.copies_acls,
            copies_group_acls: false,
            throttle_bytes_per_second: link.throttle_bytes_per_second,
            sync_interval_ms: link.sync_interval_ms,
            is_paused: link.is_paused,
            version: link.version,
        }
    }
}

impl From<Promotion> for OldPromotion {
    fn from(Promotion { source_id, ends, at, .. }: Promotion) -> Self {
        Self { source_id, ends, at }
    }
}

impl From<OldPromotion> for Promotion {
    fn from(OldPromotion { source_id, ends, at }: OldPromotion) -> Self {
        Self { source_id, epochs: vec![None; ends.len()], ends, has_diverged: false, at }
    }
}

impl From<MirrorRow> for OldMirrorRow {
    fn from(MirrorRow { start, epochs, skipped, has_caught_up, complete_at, .. }: MirrorRow) -> Self {
        Self { start, epochs, skipped, has_caught_up, complete_at }
    }
}

impl From<OldMirrorRow> for MirrorRow {
    fn from(OldMirrorRow { start, epochs, skipped, has_caught_up, complete_at }: OldMirrorRow) -> Self {
        Self { start, epochs, skipped, has_caught_up, complete_at, stop: None }
    }
}

converted!(Link => OldLink, Promotion => OldPromotion, MirrorRow => OldMirrorRow);

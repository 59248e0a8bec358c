//! The broker's part of cluster links: the catalog's links, appends at given offsets, and promotions.
//!
//! The crate `link` talks to the sources.

mod pending;
mod promotion;
mod term;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::InjectedBugs;
use duolog_state::command::{CatalogCommand, LinkCommand};
use duolog_state::{Response, reader};
use duolog_types::link::{Link, Mirror, Promotion};
use duolog_types::{Acl, BrokerGroupId, FeatureLevel, TopicConfig, TopicId, TopicPartition, limits};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

pub(crate) use self::pending::CountPending;
pub(crate) use self::promotion::FindFencedEnds;
pub use self::term::{MirrorAppend, MirrorPosition, MirrorTerm};
use crate::clock::deadline;
use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::group::GroupCoordinator;
use crate::partition::PartitionService;

/// The timeout of a change of the catalog.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The service of cluster links.
#[derive(Clone)]
pub struct MirrorService {
    controller: Controller,
    partitions: PartitionService,
    groups: GroupCoordinator,
}

/// A mirror topic in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorTopic {
    /// Its id in this cluster.
    pub id: TopicId,
    /// Its name in both clusters.
    pub name: String,
    /// The data group of each partition.
    pub partitions: Vec<BrokerGroupId>,
    /// Its configs.
    pub config: TopicConfig,
    /// Its link and its source.
    pub mirror: Mirror,
    /// The catalog version of its last change.
    pub version: u64,
}

impl MirrorTopic {
    /// Its partitions in a data group, ascending.
    pub fn partitions_in(&self, group: BrokerGroupId) -> impl Iterator<Item = TopicPartition> {
        let hosted = self.partitions.iter().zip(0_u32..).filter(move |(host, _)| **host == group);
        hosted.map(|(_, partition)| TopicPartition { topic: self.id, partition })
    }
}

impl MirrorService {
    pub(crate) fn new(controller: &Controller, partitions: &PartitionService, groups: &GroupCoordinator) -> Self {
        Self {
            controller: Controller { serves_links: true, ..controller.clone() },
            partitions: partitions.clone(),
            groups: groups.clone(),
        }
    }

    /// The controller for a link. It changes the configs and partitions only of mirrors that are not fenced.
    #[must_use]
    pub fn controller(&self) -> &Controller {
        &self.controller
    }

    /// The bugs that the simulation has injected into this node.
    #[must_use]
    pub fn injected_bugs(&self) -> InjectedBugs {
        self.controller.replicas.system().group().injected_bugs()
    }

    /// Watches the version of this node's catalog.
    #[must_use]
    pub fn watch_catalog(&self) -> watch::Receiver<u64> {
        self.controller.metadata.subscribe_catalog()
    }

    /// Waits until this node's catalog has every acknowledged change.
    ///
    /// # Errors
    /// `RequestTimedOut`.
    pub fn catch_up(&self, timeout: Duration) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(self.controller.metadata.catch_up_catalog(deadline(timeout)))
    }

    /// All links, by name.
    #[must_use]
    pub fn links(&self) -> Vec<Arc<Link>> {
        self.controller.metadata.catalog().links.clone()
    }

    /// A link by name.
    #[must_use]
    pub fn link(&self, name: &str) -> Option<Arc<Link>> {
        self.controller.metadata.catalog().links.iter().find(|link| link.name == name).cloned()
    }

    /// The mirrors of a link, by name. It visits all topics.
    #[must_use]
    pub fn topics(&self, link: &str) -> Vec<MirrorTopic> {
        let catalog = self.controller.metadata.catalog();
        let topics = catalog.topics().filter_map(|topic| {
            let mirror = topic.mirror.as_ref().filter(|mirror| mirror.link == link)?.clone();
            let id = topic.id;
            let row = topic.row.clone();
            Some(MirrorTopic {
                id,
                name: row.name,
                partitions: row.partitions,
                config: row.config,
                mirror,
                version: row.version,
            })
        });
        topics.collect()
    }

    /// The RocketMQ broker of each partition of any topic.
    ///
    /// # Errors
    /// `UnknownTopic`; `LeaderNotAvailable` while the catalog is loading.
    pub fn layout(&self, topic: &str) -> ItemResult<Vec<BrokerGroupId>> {
        let topic = self.controller.metadata.topic_named(topic)?;
        Ok((0..topic.row.partitions.len() as u32).map(|partition| topic.broker_of(partition)).collect())
    }

    /// The number of replicas of each partition.
    #[must_use]
    pub fn replicas(&self) -> usize {
        self.controller.replicas.topic_environment().replicas
    }

    /// The promotions of a link, by the name of the topic. They are at least as new as an earlier [`Self::topics`].
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn promotions(&self, link: &str) -> ItemResult<BTreeMap<String, Promotion>> {
        Ok(reader::promotions(&*self.controller.replicas.system().tables(), link)?)
    }

    /// The terms that this node serves now, that of the system group included.
    #[must_use]
    pub fn terms(&self) -> Vec<MirrorTerm> {
        self.controller.replicas.terms().map(|term| MirrorTerm { partitions: self.partitions.clone(), term }).collect()
    }

    /// Creates a link, or replaces the one with its [`Link::version`].
    ///
    /// # Errors
    /// `InvalidRequest` at the limit of links, or if the link has changed; `RequestTimedOut`.
    pub fn put_link(&self, link: Link) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(self.change_link(LinkCommand::Put(Box::new(link))))
    }

    /// Deletes a link and forgets its promotions.
    ///
    /// # Errors
    /// `InvalidRequest` if it has a mirror; `RequestTimedOut`.
    pub fn delete_link(&self, name: String) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(self.change_link(LinkCommand::Delete(name)))
    }

    /// Stores that the source of a promoted topic has lost or replaced copied records.
    ///
    /// # Errors
    /// `RequestTimedOut`.
    pub fn mark_diverged(&self, link: String, topic: String) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(self.change_link(LinkCommand::MarkDiverged { link, topic }))
    }

    /// Whether the catalog records the origin of ACLs and the losses of promotions. It does from level 6.
    #[must_use]
    pub fn is_upgraded(&self) -> bool {
        self.controller.replicas.cluster.feature_level(BrokerGroupId::SYSTEM) >= FeatureLevel::SIX
    }

    /// The ACLs that follow the source of a link. Some may have been deleted here.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn followed_acls(&self, link: &str) -> ItemResult<Vec<Acl>> {
        Ok(reader::followed_acls(&*self.controller.replicas.system().tables(), link)?)
    }

    /// Creates the ACLs that are missing, and makes all of them follow the source of a link. Below level 6 it only creates them.
    ///
    /// # Errors
    /// `InvalidRequest` at the limit of ACLs; `RequestTimedOut`.
    pub fn follow_acls<'a>(&'a self, link: &'a str, acls: &'a [Acl]) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            if !self.is_upgraded() {
                return self.controller.create_acls(acls.to_vec()).await.into_iter().collect();
            }
            for acls in acls.chunks(limits::ACLS_PER_COMMAND_MAX) {
                self.change_link(LinkCommand::FollowAcls { link: link.to_owned(), acls: acls.to_vec() }).await?;
            }
            Ok(())
        })
    }

    /// Deletes some of [`Self::followed_acls`], unless they also follow another link.
    ///
    /// # Errors
    /// `RequestTimedOut`.
    pub fn revoke_acls<'a>(&'a self, link: &'a str, acls: &'a [Acl]) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            for acls in acls.chunks(limits::ACLS_PER_COMMAND_MAX) {
                self.change_link(LinkCommand::RevokeAcls { link: link.to_owned(), acls: acls.to_vec() }).await?;
            }
            Ok(())
        })
    }

    async fn change_link(&self, command: LinkCommand) -> ItemResult<()> {
        let invalid = |reason: &str| Err(BrokerError::InvalidRequest(reason.to_owned()));
        let deadline = deadline(TIMEOUT);
        match self.controller.propose(CatalogCommand::Link(command), deadline).await? {
            Response::TopicChanged { version } => self.controller.metadata.wait_catalog(version, deadline).await,
            Response::VersionConflict { .. } => invalid("another request has just changed the link: try again"),
            Response::Invalid(reason) => invalid(&reason),
            other => Err(unexpected(&other)),
        }
    }
}

//! CreatePartitions: proposed to the system group, acknowledged once every hosting group has applied it.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{BrokerGroupId, TopicId, limits};
use futures_util::future::BoxFuture;

use crate::clock::deadline;
use crate::controller::batch::{self, Plan, Scope, TopicChange};
use crate::controller::hosting::wait_hosted;
use crate::controller::placement::{self, Voters};
use crate::controller::spread::{Spread, former_groups, on_brokers};
use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::Topic;

/// Partitions to add to a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPartitions {
    /// The topic's name.
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// Manual replica assignment of each new partition: node ids, the preferred leader first.
    pub assignments: Vec<Vec<i32>>,
}

impl Controller {
    /// Adds partitions and returns once the catalog and all hosting groups have applied them. Results in order.
    pub fn create_partitions(
        &self,
        topics: Vec<NewPartitions>,
        timeout: Duration,
        validate_only: bool,
    ) -> BoxFuture<'_, Vec<ItemResult<()>>> {
        let spread = Arc::new(Spread::default());
        let topics: Vec<Growth> =
            topics.into_iter().map(|request| Growth { request, layout: None, spread: spread.clone() }).collect();
        Box::pin(async move {
            batch::run(Scope { controller: self, deadline: deadline(timeout), validate_only }, topics).await
        })
    }

    /// As [`Self::create_partitions`], for mirrors. Each request has the [layout](crate::api::NewMirror::layout) of all partitions.
    pub fn grow_mirrors(
        &self,
        topics: Vec<(NewPartitions, Option<Vec<BrokerGroupId>>)>,
        timeout: Duration,
    ) -> BoxFuture<'_, Vec<ItemResult<()>>> {
        let spread = Arc::new(Spread::default());
        let growth = |(request, layout)| Growth { request, layout, spread: spread.clone() };
        let scope = Scope { controller: self, deadline: deadline(timeout), validate_only: false };
        Box::pin(batch::run(scope, topics.into_iter().map(growth).collect()))
    }
}

struct Growth {
    request: NewPartitions,
    layout: Option<Vec<BrokerGroupId>>,
    spread: Arc<Spread>,
}

impl TopicChange for Growth {
    type Output = ();
    /// The topic, and all its partitions after the change.
    type Proposed = (TopicId, Vec<BrokerGroupId>);

    fn plan<'a>(&'a self, scope: Scope<'a>) -> BoxFuture<'a, ItemResult<Plan<Self>>> {
        let Scope { controller, deadline, validate_only } = scope;
        Box::pin(async move {
            let Self { request, layout, spread } = self;
            let catalog = controller.metadata.catalog();
            let topic = controller.metadata.retriable_if_loading(&catalog, catalog.by_name(&request.topic))?;
            topic.check_resizable()?;
            // The rejection implies that the partitions exist, so wait for them.
            if usize::try_from(request.count) == Ok(topic.row.partitions.len()) {
                wait_hosted(controller, topic.id, topic.row.version, deadline).await?;
            }
            let mut partitions = assigned(topic, request, &placement::voters(controller))?;
            if controller.serves_links { controller.check_link_access(topic) } else { topic.check_no_mirror() }?;
            if let Some(brokers) = layout.as_ref().and_then(|layout| layout.get(partitions.len()..)) {
                partitions.extend(on_brokers(controller, &request.topic, &partitions, brokers.to_vec())?);
            }
            let former = former_groups(controller, &request.topic)?;
            spread.extend(&controller.metadata, &request.topic, &mut partitions, request.count as usize, &former);
            if validate_only {
                return Ok(Plan::Done(()));
            }
            controller.admit_mutations(partitions.len() - topic.row.partitions.len())?;
            let command = CatalogCommand::AddPartitions {
                id: topic.id,
                added: partitions[topic.row.partitions.len()..].to_vec(),
                expected_version: topic.row.version,
            };
            Ok(Plan::Propose(Box::new(command), (topic.id, partitions)))
        })
    }

    fn finish<'a>(
        &'a self,
        scope: Scope<'a>,
        (id, partitions): Self::Proposed,
        response: Response,
    ) -> BoxFuture<'a, ItemResult<Option<Self::Output>>> {
        let Scope { controller, deadline, .. } = scope;
        Box::pin(async move {
            let version = match response {
                Response::TopicChanged { version } => version,
                Response::VersionConflict { found, .. } => {
                    controller.metadata.wait_topic_version(id, found, deadline).await?;
                    match controller.metadata.catalog().by_id(id) {
                        // The command was applied, but its response was lost.
                        Some(topic) if topic.row.partitions == partitions => topic.row.version,
                        Some(_) | None => return Ok(None),
                    }
                }
                Response::NoSuchTopic | Response::TopicDeleted => {
                    return Err(BrokerError::UnknownTopic(self.request.topic.clone()));
                }
                Response::Invalid(reason) => return Err(BrokerError::InvalidPartitions(reason)),
                other => return Err(unexpected(&other)),
            };
            wait_hosted(controller, id, version, deadline).await.map(Some)
        })
    }
}

/// Validates a request. Returns the existing partitions, followed by those that it assigns manually.
fn assigned(topic: &Topic, request: &NewPartitions, groups: &[Voters]) -> ItemResult<Vec<BrokerGroupId>> {
    let name = &topic.row.name;
    let old = topic.row.partitions.len();
    let max = limits::PARTITIONS_PER_TOPIC_MAX;
    let rejected = |reason: String| Err(BrokerError::InvalidPartitions(reason));
    let count = match u32::try_from(request.count) {
        Ok(count) if count as usize == old => return rejected(format!("topic {name} has {old} partitions already")),
        Ok(count) if count as usize > old && count <= max => count,
        Ok(count) if count > max => return rejected(format!("a topic has at most {max} partitions, found {count}")),
        Ok(_) | Err(_) => {
            return rejected(format!(
                "topic {name} has {old} partitions; the new count must be greater, found {}",
                request.count
            ));
        }
    };
    let mut partitions = topic.row.partitions.clone();
    if request.assignments.len() == count as usize - old {
        partitions.extend(placement::assigned(&request.assignments, old, groups)?);
    } else if !request.assignments.is_empty() {
        return Err(BrokerError::InvalidReplicaAssignment(format!(
            "topic {name}: expected {} replica lists, one per new partition, found {}",
            count as usize - old,
            request.assignments.len()
        )));
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use duolog_state::rows::CatalogTopic;
    use duolog_types::{NodeId, TimestampMs, TopicConfig};

    use super::*;

    fn check(count: i32, assignments: &[&[i32]]) -> ItemResult<Vec<u32>> {
        let groups = [1, 2, 3].map(|id| (BrokerGroupId(id), vec![NodeId(u64::from(id)), NodeId(0)]));
        let row = CatalogTopic {
            name: "t".to_owned(),
            partitions: vec![BrokerGroupId(3), BrokerGroupId(3)],
            numbers: vec![0, 1],
            config: TopicConfig::default(),
            was_compacted: false,
            created: TimestampMs(1),
            version: 1,
        };
        let assignments = assignments.iter().map(|list| list.to_vec()).collect();
        let request = NewPartitions { topic: "t".to_owned(), count, assignments };
        let all = assigned(&Topic::new(TopicId([1; 16]), row, Arc::default(), Arc::default()), &request, &groups)?;
        Ok(all.into_iter().map(|group| group.0).collect())
    }

    #[test]
    fn new_partitions_follow_manual_assignment() {
        assert_eq!(check(4, &[&[2, 0], &[1]]), Ok(vec![3, 3, 2, 1]));
        for wrong in [&[&[2, 0][..]][..], &[&[2], &[1], &[3]], &[&[2], &[0, 2]]] {
            assert!(matches!(check(4, wrong), Err(BrokerError::InvalidReplicaAssignment(_))), "{wrong:?}");
        }
    }

    #[test]
    fn non_increasing_partition_count_is_rejected() {
        for count in [i32::MIN, -1, 0, 1, 2, i32::MAX] {
            assert!(matches!(check(count, &[]), Err(BrokerError::InvalidPartitions(_))), "{count}");
        }
    }
}

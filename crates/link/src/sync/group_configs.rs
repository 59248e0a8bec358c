//! The copying of group configs from a Duolog source. They decide the order of delivery, broadcasting and retries.
//!
//! It ends for a group that has consumed here, and with the link's last mirror.

use std::collections::BTreeSet;

use duolog_broker::Broker;
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupId, StoredGroup};
use duolog_kafka_client::{ClientError, DescribedConfigs};
use duolog_types::link::GROUPS_KEY;
use duolog_types::{ConfigSource, GroupConfig};
use kafka_protocol::ResponseError;

use super::commits::{Commits, GROUPS_PER_BATCH};
use crate::LinkError;
use crate::problems::Problems;
use crate::source::{Source, duolog_value};

/// An operator sets this one here to prepare a fail-over, so it stays unless the source has a value.
const SHARE_START: &str = "share.auto.offset.reset";

/// Makes one pass, and returns what it could not do.
pub(crate) async fn sync(broker: &Broker, source: &Source, commits: &Commits) -> Result<Vec<String>, LinkError> {
    let mut names = configured(source).await?;
    // The source may have reset all configs of a group.
    let local = broker.metadata().configured_groups().into_iter().map(|group| group.0);
    names.extend(local.filter(|name| commits.groups.contains_key(name)));
    let mut problems = Problems::default();
    for batch in Vec::from_iter(names).chunks(GROUPS_PER_BATCH) {
        for (name, configs) in batch.iter().zip(source.client.group_configs(batch, None).await?) {
            let result = match configs {
                Ok(configs) => copy(broker, GroupId(name.clone()), &configs)
                    .await
                    .map_err(|error| format!("cannot copy the configs: {error}")),
                Err(error) => Err(unreadable_group_configs(&error)),
            };
            result.unwrap_or_else(|message| problems.add(name, message));
        }
    }
    Ok(problems.lines("group"))
}

/// The selected groups that have configs at the source. ListGroups omits those that have not consumed.
pub(crate) async fn configured(source: &Source) -> Result<BTreeSet<String>, LinkError> {
    let listing = source.client.group_configs(&[String::new()], Some(&[GROUPS_KEY])).await?.swap_remove(0)?;
    let unknown = || LinkError::Source("the source does not list the groups with configs: upgrade it".to_owned());
    let names: Vec<String> = duolog_value(&listing, GROUPS_KEY).ok_or_else(unknown)?;
    Ok(names.into_iter().filter(|name| source.selects_group(name)).collect())
}

pub(crate) fn unreadable_group_configs(error: &ClientError) -> String {
    match error.code() {
        Some(ResponseError::GroupAuthorizationFailed) => {
            "the link's user may not read the group's configs: grant it DESCRIBE_CONFIGS at the source, or use --exclude-groups".to_owned()
        }
        _ => format!("cannot read the group's configs at the source: {error}"),
    }
}

async fn copy(broker: &Broker, group: GroupId, configs: &DescribedConfigs) -> Result<(), LinkError> {
    let changes = changes(configs, &broker.metadata().group_config(&group));
    if changes.is_empty() {
        return Ok(());
    }
    for (group, stored) in broker.groups().stored_groups(vec![group]).await {
        let StoredGroup { offsets, is_active } = stored?;
        if !is_active && offsets.values().all(|offset| offset.is_copied()) {
            broker.controller().alter_group_config(group, ConfigEdit::Changes(changes.clone()), false).await?;
        }
    }
    Ok(())
}

/// A pause is not copied, because an operator may stop the source's consumers with it.
fn changes(source: &DescribedConfigs, local: &GroupConfig) -> Vec<ConfigChange> {
    let mut changes = Vec::new();
    for own in local.describe().into_iter().filter(|own| own.key.name != GroupConfig::PAUSED) {
        let key = own.key.name.to_owned();
        let is_set = own.source == ConfigSource::Explicit;
        match source.get(&key).filter(|config| config.is_explicit) {
            Some(config) if !is_set || config.value != own.value => {
                changes.push(ConfigChange::Set(key, config.value.clone()))
            }
            None if is_set && key != SHARE_START => changes.push(ConfigChange::Delete(key)),
            Some(_) | None => {}
        }
    }
    changes
}

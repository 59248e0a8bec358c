//! Changes to consumer group configs, which are stored in the catalog.

use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{GroupConfig, limits};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::configs::{self, ConfigEdit};
use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::MetadataImage;
use crate::metadata::routing::GROUP_ID_BYTES_MAX;

const TIMEOUT: Duration = Duration::from_secs(30);

impl Controller {
    /// Changes a consumer group's configs, even if the group does not exist. Returns once this node has applied them.
    pub fn alter_group_config(
        &self,
        group: GroupId,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> BoxFuture<'_, ItemResult<()>> {
        self.update_group_config(group, Box::new(move |_: &GroupConfig| edit.clone()), validate_only)
    }

    /// As [`Self::alter_group_config`], with an edit that depends on the current configs. No concurrent change is lost.
    pub fn update_group_config<'a>(
        &'a self,
        group: GroupId,
        edit: Box<dyn Fn(&GroupConfig) -> ConfigEdit + Send + Sync + 'a>,
        validate_only: bool,
    ) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            check_name(&group)?;
            let deadline = Instant::now() + TIMEOUT;
            loop {
                let catalog = self.metadata.catalog();
                let found = catalog.group(&group.0).cloned();
                let (before, expected_version) = found.map_or((Default::default(), 0), |row| (row.config, row.version));
                let config = configs::apply(&edit(&before), &before)?;
                // Propose even an apparent no-op, because the local catalog may be stale.
                if !config.is_empty() {
                    check_capacity(&catalog, &group)?;
                }
                if validate_only {
                    return Ok(());
                }
                let command = CatalogCommand::PutGroupConfig { group: group.clone(), config, expected_version };
                match self.propose(command, deadline).await? {
                    Response::GroupConfigChanged { version } => {
                        return self.metadata.wait_catalog(version, deadline).await;
                    }
                    // The local catalog lacks a change: a concurrent one, or this one if its first response was lost.
                    Response::VersionConflict { .. } => {
                        self.metadata.wait_catalog(catalog.version + 1, deadline).await?
                    }
                    other => return Err(unexpected(&other)),
                }
            }
        })
    }
}

fn check_name(group: &GroupId) -> ItemResult<()> {
    match group.0.len() {
        0 => Err(BrokerError::InvalidRequest("the name of the consumer group is empty".to_owned())),
        1..=GROUP_ID_BYTES_MAX => Ok(()),
        found => Err(BrokerError::InvalidRequest(format!(
            "the name of the consumer group has {found} bytes, expected at most {GROUP_ID_BYTES_MAX}"
        ))),
    }
}

/// Limits the number of groups with configs. Concurrent changes may exceed the limit slightly: the check is not
/// replicated, so that the limit can change.
fn check_capacity(catalog: &MetadataImage, group: &GroupId) -> ItemResult<()> {
    if catalog.group(&group.0).is_some() || catalog.groups().count() < limits::GROUP_CONFIGS_MAX {
        return Ok(());
    }
    let message = format!("at most {} consumer groups can have configs", limits::GROUP_CONFIGS_MAX);
    Err(BrokerError::InvalidRequest(message))
}

#[cfg(test)]
mod tests {
    use duolog_state::rows::CatalogGroup;

    use super::*;

    #[test]
    fn names_have_group_id_length_limit() {
        for (length, expected) in [(0, false), (1, true), (GROUP_ID_BYTES_MAX, true), (GROUP_ID_BYTES_MAX + 1, false)] {
            assert_eq!(check_name(&GroupId("x".repeat(length))).is_ok(), expected, "{length} bytes");
        }
    }

    #[test]
    fn full_catalog_rejects_new_groups_but_allows_updates() {
        let group = |number: usize| GroupId(number.to_string());
        let row = || CatalogGroup { config: Default::default(), version: 1 };
        let full = MetadataImage::with_groups((0..limits::GROUP_CONFIGS_MAX).map(|number| (group(number), row())));
        assert_eq!(check_capacity(&full, &group(0)), Ok(()));
        assert!(matches!(
            check_capacity(&full, &group(limits::GROUP_CONFIGS_MAX)),
            Err(BrokerError::InvalidRequest(_))
        ));
        let nearly = MetadataImage::with_groups((1..limits::GROUP_CONFIGS_MAX).map(|number| (group(number), row())));
        assert_eq!(check_capacity(&nearly, &group(0)), Ok(()));
    }
}

//! Changes to the cluster defaults of topic configs.
//!
//! The catalog copies the defaults into each topic that inherits them. They therefore reach the data groups like any
//! other change of a topic.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{broker_config_name, topic_config_name};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::configs::{self, ConfigChange, ConfigEdit};
use crate::controller::hosting::wait_hosted;
use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};

const TIMEOUT: Duration = Duration::from_secs(30);

impl Controller {
    /// Changes the cluster defaults of topic configs, which `edit` names as broker configs. Returns once the hosting
    /// groups of all topics have committed them.
    ///
    /// # Errors
    /// `InvalidRequest` for another broker config. `InvalidConfig` for an invalid value or a conflict with a topic.
    pub fn alter_topic_defaults(&self, mut edit: ConfigEdit, validate_only: bool) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            use_topic_names(&mut edit)?;
            let deadline = Instant::now() + TIMEOUT;
            self.metadata.catch_up_catalog(deadline).await?;
            let version = loop {
                let catalog = self.metadata.catalog();
                let defaults = configs::apply(&edit, &catalog.topic_defaults.config)?;
                for topic in catalog.topics() {
                    if let Err(error) = topic.row.config.inheriting(&defaults) {
                        return Err(BrokerError::InvalidConfig(format!("topic {}: {error}", topic.row.name)));
                    }
                }
                if validate_only {
                    return Ok(());
                }
                let expected_version = catalog.topic_defaults.version;
                let command = CatalogCommand::PutTopicDefaults { defaults, expected_version };
                match self.propose(command, deadline).await? {
                    Response::TopicChanged { version } => break version,
                    Response::VersionConflict { found, .. } => self.metadata.wait_catalog(found, deadline).await?,
                    Response::Invalid(reason) => return Err(BrokerError::InvalidConfig(reason)),
                    other => return Err(unexpected(&other)),
                }
            };
            self.metadata.wait_catalog(version, deadline).await?;
            // Wait for all topics: an earlier attempt, whose response was lost, may have changed them at a lower version.
            let catalog = self.metadata.catalog();
            let topics: Vec<_> = catalog.topics().map(|topic| (topic.id, topic.row.version)).collect();
            for (id, version) in topics {
                wait_hosted(self, id, version, deadline).await?;
            }
            Ok(())
        })
    }
}

/// Replaces the names of broker configs by those of their topic configs.
fn use_topic_names(edit: &mut ConfigEdit) -> ItemResult<()> {
    match edit {
        ConfigEdit::Replacement(configs) => configs.iter_mut().try_for_each(|(key, _)| use_topic_name(key)),
        ConfigEdit::Changes(changes) => changes.iter_mut().try_for_each(|change| match change {
            ConfigChange::Set(key, _)
            | ConfigChange::Delete(key)
            | ConfigChange::Append(key, _)
            | ConfigChange::Subtract(key, _) => use_topic_name(key),
        }),
    }
}

fn use_topic_name(key: &mut String) -> ItemResult<()> {
    if let Some(name) = topic_config_name(key) {
        *key = name.to_owned();
        return Ok(());
    }
    Err(BrokerError::InvalidRequest(match broker_config_name(key) {
        Some(name) => format!("{key} is a topic config: the name of its cluster default is {name}"),
        None => format!(
            "broker config {key} is unknown or read-only: only topic defaults, such as log.retention.ms, change at runtime"
        ),
    }))
}

//! Creates a link, after it has assessed the source.

use std::sync::Arc;

use duolog_admin_api::{Assessment, AssessmentFinding, AssessmentSeverity, CreateLink};
use duolog_types::link::Link;
use futures_util::future::BoxFuture;

use super::alter::check_connection;
use super::assess::assess;
use crate::error::LinkError;
use crate::links::Links;

const NAME_BYTES_MAX: usize = 64;

impl Links {
    /// Assesses the source and, except in a dry run, creates the link. Its mirrors follow.
    ///
    /// # Errors
    /// `Invalid`; `Source` for a wrong address or login; `Conflict` if the name is in use, or for a finding that is an error.
    pub fn create(&self, request: CreateLink) -> BoxFuture<'_, Result<Assessment, LinkError>> {
        Box::pin(async move {
            let CreateLink { name, settings, dry_run } = request;
            check_name(&name)?;
            self.catch_up().await?;
            if !dry_run && self.find(&name).is_ok() {
                return Err(LinkError::Conflict(format!(
                    "link {name} already exists: change it with `duolog link alter`"
                )));
            }
            let link = self.altered(defaults(name), settings)?;
            let source = self.connect(Arc::new(link.clone()))?;
            let source_cluster_id = check_connection(&source).await?;
            if self.broker.replication().identity().get().cluster_id.is_some_and(|own| own == source_cluster_id) {
                return Err(LinkError::Invalid(
                    "the source is this cluster: give the address of the cluster to copy".to_owned(),
                ));
            }
            let assessment = assess(&self.broker, &source).await?;
            if !dry_run {
                check_findings(&assessment.findings)?;
                self.broker.mirrors().put_link(Link { source_cluster_id, ..link }).await?;
            }
            Ok(assessment)
        })
    }
}

fn check_name(name: &str) -> Result<(), LinkError> {
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_legal && name.len() <= NAME_BYTES_MAX && !matches!(name, "" | "." | "..") {
        return Ok(());
    }
    Err(LinkError::Invalid(format!(
        "link name {name:?}: expected 1 to {NAME_BYTES_MAX} ASCII letters, digits, '.', '_' and '-'"
    )))
}

fn defaults(name: String) -> Link {
    Link {
        name,
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        // Kafka Streams deletes these records as soon as it has committed them.
        skip_deleted: ".*-repartition".to_owned(),
        sync_interval_ms: 10_000,
        ..Link::default()
    }
}

fn check_findings(findings: &[AssessmentFinding]) -> Result<(), LinkError> {
    let Some(error) = findings.iter().find(|finding| finding.severity == AssessmentSeverity::Error) else {
        return Ok(());
    };
    let resources = match &error.resources[..] {
        [] => String::new(),
        [only] => format!("{only}: "),
        [first, more @ ..] => format!("{first} and {} more: ", more.len()),
    };
    Err(LinkError::Conflict(format!(
        "the link was not created (--dry-run lists all findings): {resources}{}",
        error.message
    )))
}

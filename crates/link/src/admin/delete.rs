//! Deletes a link.

use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::{DeleteLink, DeletedLink};
use duolog_broker::api::TopicRef;
use duolog_types::link::Link;
use futures_util::future::BoxFuture;

use crate::error::LinkError;
use crate::links::Links;
use crate::problems::Problems;
use crate::sync::late_writes::{DIVERGED, LateWrites};

const TIMEOUT: Duration = Duration::from_secs(30);

impl Links {
    /// Deletes a link and, on request, its mirrors. Promoted topics, copied offsets and ACLs stay.
    ///
    /// # Errors
    /// `NotFound`; `Conflict` if a mirror remains, or without `accept_loss` if there may be late writes.
    /// The link is paused if its mirrors were to be deleted.
    pub fn delete(&self, name: String, request: DeleteLink) -> BoxFuture<'_, Result<DeletedLink, LinkError>> {
        Box::pin(async move {
            self.catch_up().await?;
            let link = self.find(&name)?;
            let mirrors = self.broker.mirrors();
            let notes = self.describe_late_writes(link.clone()).await?;
            if !notes.is_empty() && request.accept_loss != Some(true) {
                return Err(LinkError::Conflict(format!(
                    "link {name} is not deleted: {}. Once you have saved these records or given them up, repeat with --accept-loss",
                    notes.join("; ")
                )));
            }
            if request.delete_topics == Some(true) {
                // Otherwise the link would create them again.
                mirrors.put_link(Link { is_paused: true, ..Link::clone(&link) }).await?;
                let copied = mirrors.topics(&name).into_iter().filter(|topic| !topic.mirror.is_fenced);
                let topics = copied.map(|topic| TopicRef::Id(topic.id)).collect();
                for result in mirrors.controller().delete_topics(topics, TIMEOUT).await {
                    result.map_err(|error| {
                        LinkError::Conflict(format!("link {name} is paused, and not deleted: {error}"))
                    })?;
                }
            }
            mirrors.delete_link(name).await.map_err(|error| match error {
                duolog_broker::BrokerError::InvalidRequest(reason) => LinkError::Conflict(reason),
                other => other.into(),
            })?;
            Ok(DeletedLink { notes })
        })
    }

    /// Reads the source, because the last pass may be old. The result is empty only if there are certainly none.
    async fn describe_late_writes(&self, link: Arc<Link>) -> Result<Vec<String>, LinkError> {
        if self.broker.mirrors().promotions(&link.name)?.is_empty() {
            return Ok(Vec::new());
        }
        let source = match self.connect(link) {
            Ok(source) => source,
            Err(error) => return Ok(vec![format!("the late writes of all promoted topics are unknown: {error}")]),
        };
        let mut notes = Vec::new();
        let mut unknown = Problems::default();
        for (topic, late) in LateWrites::default().get(&self.broker, &source).await? {
            match late.as_ref().map(|late| late.offsets) {
                Ok(Some(0)) => {}
                Ok(Some(offsets)) => {
                    notes.push(format!("topic {topic:?} has late writes at the source (offsets: {offsets})"))
                }
                Ok(None) => unknown.add(topic, DIVERGED),
                Err(error) => unknown.add(topic, format!("its late writes are unknown: {error}")),
            }
        }
        notes.extend(unknown.lines("topic"));
        Ok(notes)
    }
}

//! Deletes a link.

use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_types::link::Link;
use futures_util::future::BoxFuture;

use crate::error::LinkError;
use crate::links::Links;

const TIMEOUT: Duration = Duration::from_secs(30);

impl Links {
    /// Deletes a link and, on request, its mirrors. Promoted topics, copied offsets and ACLs stay.
    ///
    /// # Errors
    /// `NotFound`; `Conflict` if a mirror remains. The link is paused if its mirrors were to be deleted.
    pub fn delete(&self, name: String, deletes_topics: bool) -> BoxFuture<'_, Result<(), LinkError>> {
        Box::pin(async move {
            self.catch_up().await?;
            let (link, mirrors) = (self.find(&name)?, self.broker.mirrors());
            if deletes_topics {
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
            })
        })
    }
}

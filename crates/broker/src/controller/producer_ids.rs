//! Producer id allocation, from blocks that this node reserves in the catalog.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{ProducerEpoch, ProducerId, ProducerIdentity};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::controller::{Controller, unexpected};
use crate::error::ItemResult;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The unused ids of this node's block.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds(Mutex<std::ops::Range<i64>>);

impl ProducerIds {
    async fn next(&self, controller: &Controller) -> ItemResult<ProducerId> {
        let deadline = Instant::now() + TIMEOUT;
        let mut left = self.0.lock().await;
        if left.is_empty() {
            let command = CatalogCommand::AllocateProducerIds { node: controller.replicas.node_id };
            match controller.propose(command, deadline).await? {
                Response::ProducerIds { first, count } => *left = first.0..first.0 + count,
                other => return Err(unexpected(&other)),
            }
        }
        Ok(ProducerId(left.next().expect("a block is not empty")))
    }
}

impl Controller {
    /// Allocates a new producer id with epoch 0. Not for transactional producers.
    ///
    /// Without a transactional id, a client's current id proves nothing: @platformatic/kafka 2.12.1 starts with id 0.
    pub fn init_producer_id(&self) -> BoxFuture<'_, ItemResult<ProducerIdentity>> {
        Box::pin(
            async move { Ok(ProducerIdentity { id: self.producer_ids.next(self).await?, epoch: ProducerEpoch(0) }) },
        )
    }
}

//! Changes of many topics in few log entries.

use std::collections::VecDeque;

use duolog_state::Response;
use duolog_state::command::{CatalogCommand, Command};
use duolog_types::{BrokerGroupId, FeatureLevel, FlushPolicy};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::controller::{Controller, unexpected};
use crate::error::ItemResult;

/// A batch is full at this size. That is a few hundred small topics, or two of the largest. Later entries of the broker
/// group wait while it is applied.
const BATCH_BYTES_TARGET: usize = 16 << 10;

/// The commands of one log entry.
pub(crate) struct CommandBatch<C> {
    commands: Vec<C>,
    size_bytes: usize,
    variant: fn(Vec<C>) -> Command,
}

impl<C: Clone> CommandBatch<C> {
    pub(crate) fn new(variant: fn(Vec<C>) -> Command) -> Self {
        Self { commands: Vec::new(), size_bytes: 0, variant }
    }

    pub(crate) fn push(&mut self, command: C) {
        self.size_bytes += (self.variant)(vec![command.clone()]).encode(FeatureLevel::highest()).len();
        self.commands.push(command);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.size_bytes >= BATCH_BYTES_TARGET
    }

    pub(crate) fn finish(self) -> Command {
        (self.variant)(self.commands)
    }
}

/// The change of one topic in a request.
pub(crate) trait TopicChange: Send + Sync + Sized {
    type Output: Send;
    /// What `finish` needs to know about the command.
    type Proposed: Send;

    /// Checks the change against the local catalog.
    fn plan<'a>(&'a self, scope: Scope<'a>) -> BoxFuture<'a, ItemResult<Plan<Self>>>;

    /// Handles the catalog's response, and waits for the hosting groups. After `None`, the change is planned again.
    fn finish<'a>(
        &'a self,
        scope: Scope<'a>,
        proposed: Self::Proposed,
        response: Response,
    ) -> BoxFuture<'a, ItemResult<Option<Self::Output>>>;
}

/// The next step of a valid change.
pub(crate) enum Plan<T: TopicChange> {
    Propose(Box<CatalogCommand>, T::Proposed),
    Done(T::Output),
}

/// What the changes of a request share.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) controller: &'a Controller,
    pub(crate) deadline: Instant,
    pub(crate) validate_only: bool,
}

/// Makes the changes, a batch at a time. Results in order.
pub(crate) async fn run<T: TopicChange>(scope: Scope<'_>, changes: Vec<T>) -> Vec<ItemResult<T::Output>> {
    if changes.is_empty() {
        return Vec::new();
    }
    if let Err(error) = scope.controller.metadata.catch_up_catalog(scope.deadline).await {
        return changes.iter().map(|_| Err(error.clone())).collect();
    }
    let mut results = Vec::with_capacity(changes.len());
    let mut pending: VecDeque<usize> = (0..changes.len()).collect();
    loop {
        let mut batch = CommandBatch::new(Command::CatalogBatch);
        let mut planned = Vec::new();
        while !batch.is_full()
            && let Some(at) = pending.pop_front()
        {
            match changes[at].plan(scope).await {
                Ok(Plan::Propose(command, proposed)) => {
                    batch.push(*command);
                    planned.push((at, proposed));
                }
                Ok(Plan::Done(output)) => results.push((at, Ok(output))),
                Err(error) => results.push((at, Err(error))),
            }
        }
        if planned.is_empty() {
            results.sort_unstable_by_key(|(at, _)| *at);
            return results.into_iter().map(|(_, result)| result).collect();
        }
        match propose(scope, batch).await {
            Ok(responses) => {
                for ((at, proposed), response) in planned.into_iter().zip(responses) {
                    match changes[at].finish(scope, proposed, response).await.transpose() {
                        Some(result) => results.push((at, result)),
                        None => pending.push_back(at),
                    }
                }
            }
            Err(error) => results.extend(planned.into_iter().map(|(at, _)| (at, Err(error.clone())))),
        }
    }
}

/// Returns one response per command.
async fn propose(scope: Scope<'_>, batch: CommandBatch<CatalogCommand>) -> ItemResult<Vec<Response>> {
    let count = batch.commands.len();
    let command = batch.finish();
    let proposal = scope.controller.replicas.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, scope.deadline);
    match scope.controller.metadata.with_catalog_quorum(proposal).await? {
        Response::Each(responses) if responses.len() == count => Ok(responses),
        other => Err(unexpected(&other)),
    }
}

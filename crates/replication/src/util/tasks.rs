//! Supervision of a node's long-lived tasks.

use std::panic::AssertUnwindSafe;

use duolog_types::BrokerGroupId;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tracing::{Instrument, Span};

/// Spawns the long-lived tasks of a node, and holds the reason why the node must stop. Clones share that reason.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    fatal: watch::Sender<Option<String>>,
}

fn span_of(name: &'static str, broker_group: Option<BrokerGroupId>) -> Span {
    tracing::info_span!(parent: None, "task", name, broker_group = broker_group.map(|id| id.0))
}

impl Tasks {
    /// Spawns `future` on the current runtime, in a span with the task's name and broker group. If the task panics,
    /// the node stops with a reason that names the task. The task may return normally.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn spawn(
        &self,
        name: &'static str,
        broker_group: Option<BrokerGroupId>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, broker_group, span_of(name, broker_group), future.boxed());
    }

    /// Like [`Tasks::spawn`], for a task that runs for every log entry. Each poll enters the span, so it has the level DEBUG.
    pub(crate) fn spawn_busy(&self, name: &'static str, broker_group: BrokerGroupId, future: BoxFuture<'static, ()>) {
        let span = tracing::debug_span!(parent: None, "task", name, broker_group = broker_group.0);
        self.spawn_boxed(name, Some(broker_group), span, future);
    }

    /// Not generic, so that tokio's task is compiled once.
    fn spawn_boxed(
        &self,
        name: &'static str,
        broker_group: Option<BrokerGroupId>,
        span: Span,
        future: BoxFuture<'static, ()>,
    ) {
        let tasks = self.clone();
        // The node stops after a panic, so it does not rely on the state that the task leaves behind.
        let supervised = AssertUnwindSafe(future).catch_unwind().map(move |result| {
            let Err(panic) = result else { return };
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            let of_group = broker_group.map(|id| format!(" of broker group {id}")).unwrap_or_default();
            tasks.fail(format!("task {name}{of_group} panicked: {message}"));
        });
        tokio::spawn(supervised.instrument(span));
    }

    /// Reports a fatal error. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: String) {
        self.fatal.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(reason);
            }
            first
        });
    }

    /// Watches for the first fatal error.
    pub(crate) fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.fatal.subscribe()
    }
}

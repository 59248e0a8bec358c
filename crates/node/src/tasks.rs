//! Supervision of a node's long-lived tasks.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use duolog_types::BrokerGroupId;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{Instrument, Span};

/// Spawns the long-lived tasks of a node, and holds the reason why the node must stop. Clones share that reason.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    fatal: watch::Sender<Option<String>>,
    /// The optional tasks that have panicked, with the reasons.
    stopped: Arc<Mutex<BTreeMap<TaskId, String>>>,
    /// `None` if the tasks end only with the node.
    scope: Option<Arc<Scope>>,
}

/// The name of a task, and its broker group.
type TaskId = (&'static str, Option<BrokerGroupId>);

/// What a panic of a task stops.
#[derive(Clone, Copy)]
enum OnPanic {
    StopNode,
    StopTask,
}

/// The tasks that end together; `None` once they have ended.
type Scope = Mutex<Option<Vec<(&'static str, JoinHandle<()>)>>>;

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
        self.spawn_boxed(name, broker_group, span_of(name, broker_group), OnPanic::StopNode, future.boxed());
    }

    /// Like [`Tasks::spawn`], for background work that no request waits for. A panic stops only the task, and
    /// [`Tasks::stopped`] reports it. Otherwise a fault that follows from the replicated state would stop every node at every start.
    pub fn spawn_optional(
        &self,
        name: &'static str,
        broker_group: Option<BrokerGroupId>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        self.stopped.lock().remove(&(name, broker_group));
        self.spawn_boxed(name, broker_group, span_of(name, broker_group), OnPanic::StopTask, future.boxed());
    }

    /// Why optional tasks of the node have stopped, one sentence each. A task is listed until it is spawned again.
    #[must_use]
    pub fn stopped(&self) -> Vec<String> {
        self.stopped.lock().values().cloned().collect()
    }

    /// Like [`Tasks::spawn`], for a task that runs for every log entry. Each poll enters the span, so it has the level DEBUG.
    pub fn spawn_busy(&self, name: &'static str, broker_group: BrokerGroupId, future: BoxFuture<'static, ()>) {
        let span = tracing::debug_span!(parent: None, "task", name, broker_group = broker_group.0);
        self.spawn_boxed(name, Some(broker_group), span, OnPanic::StopNode, future);
    }

    /// Not generic, so that tokio's task is compiled once.
    fn spawn_boxed(
        &self,
        name: &'static str,
        broker_group: Option<BrokerGroupId>,
        span: Span,
        on_panic: OnPanic,
        future: BoxFuture<'static, ()>,
    ) {
        let tasks = self.of_node();
        // The node stops after a panic, unless no request relies on the state that the task leaves behind.
        let supervised = AssertUnwindSafe(future).catch_unwind().map(move |result| {
            let Err(panic) = result else { return };
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            let of_group = broker_group.map(|id| format!(" of broker group {id}")).unwrap_or_default();
            let reason = format!("task {name}{of_group} panicked: {message}");
            match on_panic {
                OnPanic::StopNode => tasks.fail(reason),
                OnPanic::StopTask => {
                    tracing::error!(reason, "a background task has stopped; the node continues without it");
                    tasks.stopped.lock().insert((name, broker_group), reason);
                }
            }
        });
        let task = tokio::spawn(supervised.instrument(span));
        let Some(scope) = &self.scope else { return };
        match &mut *scope.lock() {
            Some(running) => {
                running.retain(|(_, task)| !task.is_finished());
                running.push((name, task));
            }
            None => task.abort(),
        }
    }

    /// A handle whose tasks can be cancelled together. They do not end with the scope of `self`.
    #[must_use]
    pub fn scope(&self) -> Self {
        Self { scope: Some(Arc::new(Mutex::new(Some(Vec::new())))), ..self.clone() }
    }

    /// A handle whose tasks outlive this scope.
    pub fn of_node(&self) -> Self {
        Self { scope: None, ..self.clone() }
    }

    /// The names of this scope's tasks that have not finished.
    #[must_use]
    pub fn running(&self) -> Vec<&'static str> {
        let Some(scope) = &self.scope else { return Vec::new() };
        scope.lock().iter().flatten().filter(|(_, task)| !task.is_finished()).map(|(name, _)| *name).collect()
    }

    /// Cancels the tasks of this scope, and returns them. Each stops when it next yields. Later ones are cancelled at once.
    pub fn cancel(&self) -> Vec<JoinHandle<()>> {
        let running = self.scope.as_ref().and_then(|scope| scope.lock().take()).unwrap_or_default();
        running.into_iter().map(|(_, task)| task).inspect(JoinHandle::abort).collect()
    }

    /// Cancels the tasks of this scope, and waits until they are dropped.
    pub async fn end(&self) {
        for task in self.cancel() {
            // The only error is the cancellation.
            let _ = task.await;
        }
    }

    /// Reports a fatal error. Only the first reason is kept. A scope that has ended can no longer stop the node.
    pub fn fail(&self, reason: String) {
        if self.scope.as_ref().is_some_and(|scope| scope.lock().is_none()) {
            return;
        }
        self.fatal.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(reason);
            }
            first
        });
    }

    /// Watches for the first fatal error.
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.fatal.subscribe()
    }
}

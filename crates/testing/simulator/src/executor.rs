//! What runs the tasks of a node in a test.

use std::pin::{Pin, pin};
use std::rc::Rc;

use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::process::Process;
use crate::scenario;

/// A simulated process in a scenario, and a runtime with threads elsewhere. Only tests of threads and the fuzzers need
/// the latter. Dropping it cancels its tasks.
pub enum Executor {
    Simulated(Rc<Process>),
    Threads(Runtime),
}

impl Executor {
    /// Starts the executor of a host.
    pub fn start(host: u32) -> Self {
        match scenario::current() {
            Some(sim) => Self::Simulated(sim.process(host)),
            None => Self::threads(),
        }
    }

    /// The executor of the test's own tasks.
    pub fn of_test() -> Self {
        scenario::current().map_or_else(Self::threads, |sim| Self::Simulated(sim.clients.clone()))
    }

    fn threads() -> Self {
        Self::Threads(Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime"))
    }

    pub fn handle(&self) -> &Handle {
        match self {
            Self::Simulated(process) => process.handle(),
            Self::Threads(runtime) => runtime.handle(),
        }
    }

    /// The process of a scenario, which can be paused.
    pub fn process(&self) -> &Process {
        match self {
            Self::Simulated(process) => process,
            Self::Threads(_) => panic!("only a scenario has processes"),
        }
    }

    pub fn enter(&self) -> EnterGuard<'_> {
        self.handle().enter()
    }

    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle().spawn(task)
    }

    /// Runs a future to its end. An async scenario may call it too, but a spawned task may not.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut output = None;
        self.block_on_erased(pin!(async { output = Some(future.await) }));
        output.expect("the future has completed")
    }

    /// Not generic, so that it is compiled once.
    fn block_on_erased(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        match self {
            Self::Simulated(process) => scenario::drive(process.handle(), future),
            Self::Threads(runtime) => runtime.block_on(future),
        }
    }
}

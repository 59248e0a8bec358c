//! The scheduler of the processes, which owns the clock.

use std::cell::RefCell;
use std::error::Error;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use tokio::task::LocalSet;

use crate::interpose;
use crate::network::{CLIENT_HOST, Links};
use crate::process::{Process, TICK};
use crate::random::Random;

/// The result of a client or of a step.
pub type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// One simulation. Its seed decides the order of the processes, the latencies and all random numbers of its thread.
pub struct Sim {
    links: Links,
    pub(crate) clients: Rc<Process>,
    processes: RefCell<Vec<Weak<Process>>>,
    random: RefCell<Random>,
    /// The first error of a client.
    failure: Rc<RefCell<Option<Box<dyn Error>>>>,
}

impl Sim {
    /// Takes over the clock and the random source of this thread.
    pub fn start(seed: u64) -> Self {
        let mut random = Random::new(!seed);
        interpose::begin(random.next_u64());
        let links = Links::new(random.fork());
        let clients = Rc::new(Process::start(CLIENT_HOST, links.clone()));
        let processes = RefCell::new(vec![Rc::downgrade(&clients)]);
        Self { links, clients, processes, random: random.into(), failure: Rc::default() }
    }

    /// The virtual time since the start.
    pub fn elapsed(&self) -> Duration {
        interpose::now()
    }

    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Starts the process of a host. It runs until it is dropped.
    pub fn process(&self, host: u32) -> Rc<Process> {
        let process = Rc::new(Process::start(host, self.links.clone()));
        self.processes.borrow_mut().push(Rc::downgrade(&process));
        process
    }

    /// Starts a client. The tasks that it starts with `spawn_local` end with it.
    pub fn client(&self, client: impl Future<Output = Result> + 'static) {
        let (client, failure): (Pin<Box<dyn Future<Output = Result>>>, _) = (Box::pin(client), self.failure.clone());
        self.clients.spawn_local(async move {
            let tasks = LocalSet::new();
            let ended = tasks.run_until(tasks.spawn_local(client)).await;
            if let Err(error) = ended.unwrap_or_else(|panic| Err(panic.into())) {
                failure.borrow_mut().get_or_insert(error);
            }
        });
    }

    /// Runs each process until it is idle, in random order, and then moves the time by one [`TICK`].
    ///
    /// # Errors
    /// A client has failed.
    pub fn step(&self) -> Result {
        self.processes.borrow_mut().retain(|process| process.strong_count() > 0);
        let mut processes: Vec<_> = self.processes.borrow().iter().filter_map(Weak::upgrade).collect();
        for next in 0..processes.len() {
            let chosen = self.random.borrow_mut().within(next as u64..processes.len() as u64);
            processes.swap(next, chosen as usize);
            processes[next].run_until_idle();
        }
        interpose::set_now(self.elapsed() + TICK);
        let now = Instant::now().into();
        processes.iter().for_each(|process| process.set_clock(now));
        self.links.deliver();
        self.failure.take().map_or(Ok(()), Err)
    }
}

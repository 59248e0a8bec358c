//! A cluster link into the seed's cluster. One pair of topics after another is written at the source, mirrored and promoted.

mod checks;
mod migration;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use duolog_admin_api::{AlterLink, CreateLink, DeleteLink, LinkSource};
use duolog_link::{LinkError, Links};
use duolog_simulator::{Random, host};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::SimCluster;
use crate::front_ends::KAFKA_PORT;
use crate::workload::{Clients, RECOVERY};
use migration::{Cutover, Migration};

const LINK: &str = "source";
const PARTITIONS: [i32; 2] = [0, 1];
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The operator gives a request up after this time, which may interrupt a promotion.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(15);

/// What the workload reports to the world.
#[derive(Default)]
pub struct Progress {
    pub is_done: Cell<bool>,
    pub counts: RefCell<BTreeMap<&'static str, u64>>,
}

struct Operator {
    clients: Clients,
    source: SimCluster,
    progress: Rc<Progress>,
    /// The target's node that got the last request.
    node: Cell<usize>,
}

/// A violation ends the seed at once.
pub async fn run(
    clients: Clients,
    source: SimCluster,
    progress: Rc<Progress>,
    mut random: Random,
) -> duolog_simulator::Result {
    clients.awaited_count.update(|count| count + 1);
    let operator = Operator { clients, source, progress, node: Cell::new(0) };
    let (planned, fail_overs) =
        (operator.migrate(Cutover::Planned, random.fork()), operator.migrate(Cutover::FailOver, random.fork()));
    tokio::try_join!(operator.create_link(), planned, fail_overs)?;
    operator.delete_link().await?;
    operator.progress.is_done.set(true);
    operator.clients.awaited_count.update(|count| count - 1);
    Ok(())
}

impl Operator {
    async fn create_link(&self) -> Result<(), String> {
        let bootstrap = self.source.nodes.iter().map(|node| format!("{}:{KAFKA_PORT}", host(node.id))).collect();
        let source = Some(LinkSource { bootstrap, ..LinkSource::default() });
        let settings = AlterLink { source, sync_interval_ms: Some(1_000), ..AlterLink::default() };
        let request = CreateLink { name: LINK.to_owned(), settings, dry_run: false };
        let create = |links: Links| async move {
            match links.status(LINK.to_owned()).await {
                Err(LinkError::NotFound(_)) => links.create(request).await.map(drop),
                result => result.map(drop),
            }
        };
        self.persist("the creation of the link", async || self.call(create.clone()).await).await
    }

    async fn delete_link(&self) -> Result<(), String> {
        let delete = |links: Links| async move {
            // The fail-overs have left late writes.
            let request = DeleteLink { accept_loss: Some(true), ..DeleteLink::default() };
            match links.delete(LINK.to_owned(), request).await {
                Err(LinkError::NotFound(_)) => Ok(()),
                result => result.map(drop),
            }
        };
        self.persist("the deletion of the link", async || self.call(delete).await).await
    }

    async fn migrate(&self, cutover: Cutover, mut random: Random) -> Result<(), String> {
        let mut excluded = Vec::new();
        while !self.clients.is_healed.get() {
            let name = format!("linked-{}", self.clients.number());
            let migration = Migration::new(self, &name, cutover);
            Box::pin(migration.run(random.fork())).await.map_err(|violation| format!("mirror {name}: {violation}"))?;
            // The late writes of a fail-over hold back the commits of the planned promotions.
            if cutover == Cutover::FailOver {
                excluded.push(format!("{name}|{name}-output"));
                let settings = AlterLink { exclude_topics: Some(excluded.join("|")), ..AlterLink::default() };
                let alter = |links: Links| async move { links.alter(LINK.to_owned(), settings).await.map(drop) };
                self.persist("the exclusion of a topic", async || self.call(alter.clone()).await).await?;
            }
        }
        Ok(())
    }

    fn next_node(&self) -> usize {
        self.node.update(|node| self.clients.cluster.after(node));
        self.node.get()
    }

    /// Sends one request to the target's next node.
    async fn call<T: Send + 'static, F>(&self, request: impl FnOnce(Links) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, LinkError>> + Send + 'static,
    {
        let node = &self.clients.cluster.nodes[self.next_node()];
        let links = node.cluster_links().ok_or("the node is down")?;
        let response = timeout(ADMIN_TIMEOUT, node.call(|_| request(links))).await;
        response.ok().flatten().ok_or("no response")?.map_err(|error| error.to_string())
    }

    /// Repeats an attempt until it succeeds. It must do so within [`RECOVERY`] once the faults have ended.
    async fn persist<T, E: Debug>(&self, what: &str, attempt: impl AsyncFn() -> Result<T, E>) -> Result<T, String> {
        let mut calm_since = Instant::now();
        loop {
            match attempt().await {
                Ok(result) => return Ok(result),
                Err(_) if !self.clients.is_healed.get() => calm_since = Instant::now(),
                Err(error) if calm_since.elapsed() > RECOVERY => {
                    return Err(format!("{what} fails without faults: {error:?}"));
                }
                Err(_) => {}
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn count(&self, what: &'static str, count: u64) {
        *self.progress.counts.borrow_mut().entry(what).or_default() += count;
    }
}

//! Runs a task for each link in each term that this node leads. A change of a link replaces its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::{Broker, MirrorTerm};
use duolog_net::Network;
use duolog_types::link::Link;
use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::links::Links;
use crate::{admin, copy, sync};

/// The interval of the check for new terms, while there is a link.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Links {
    /// Starts the links of a node on the current runtime. They connect to their sources through `network`.
    #[must_use]
    pub fn start(broker: Broker, network: Network) -> Self {
        let links = Self { memory: broker.resources().unlisted(), broker, network, locals: Arc::default() };
        let service = Arc::new(links.clone());
        copy::status::register(&service);
        admin::register(&service);
        links.broker.replication().tasks().spawn_optional("link-supervisor", None, supervise(links.clone()));
        links
    }
}

async fn supervise(links: Links) {
    let mirrors = links.broker.mirrors();
    let mut catalog = mirrors.watch_catalog();
    let mut running = BTreeMap::new();
    loop {
        let all = mirrors.links();
        let mut led = Vec::new();
        let mut before = std::mem::take(&mut running);
        for term in mirrors.terms() {
            led.push(term.group());
            for link in &all {
                // No two links have the same version.
                let key = (link.version, term.group(), term.number());
                running.insert(key, before.remove(&key).unwrap_or_else(|| start(&links, link, &term)));
            }
        }
        drop(before);
        links.locals.lock().retain(|name, local| {
            local.progress.lock().retain(|group, _| led.contains(group));
            local.report.lock().take_if(|_| !led.iter().any(|group| group.is_system()));
            all.iter().any(|link| link.name == *name)
        });
        tokio::select! {
            biased;
            changed = catalog.changed() => if changed.is_err() { return },
            () = sleep(POLL_INTERVAL), if !all.is_empty() => {}
        }
    }
}

/// The task ends with its term, or when the result is dropped.
fn start(links: &Links, link: &Arc<Link>, term: &MirrorTerm) -> oneshot::Sender<()> {
    let (name, work) = match term.group().is_system() {
        true => ("link-sync", sync::run(links.clone(), link.clone()).boxed()),
        false => ("link-copy", copy::run(links.clone(), link.clone(), term.clone()).boxed()),
    };
    let (guard, dropped) = oneshot::channel();
    term.spawn(name, futures_util::future::select(dropped, work).map(drop).boxed());
    guard
}

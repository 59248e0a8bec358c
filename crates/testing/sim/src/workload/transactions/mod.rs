//! Kafka transactions in both versions. [`duolog_checker::history::transactions`] describes the workload.

mod producer;
mod readers;
mod restored;
mod worker;

use duolog_checker::history::transactions::TransactionEvent;
use duolog_checker::history::{Event, PartitionKey, Sync, Topic};
use duolog_simulator::Random;
use futures_util::future::join_all;
use tokio::task::spawn_local;

use super::Clients;
use crate::theme::Theme;
pub use restored::check as check_restored;

const INPUT_TOPIC: &str = "input";
const WORKERS: u32 = 3;

/// The input topic and an account topic for each of the theme's topics. Empty if the seed runs no transactions.
pub fn topics(theme: Theme, random: &mut Random) -> Vec<Topic> {
    // Their records would prevent the purge.
    if theme == Theme::Deletions || theme != Theme::Scale && random.one_in(2) {
        return Vec::new();
    }
    let input = Topic {
        name: INPUT_TOPIC.to_owned(),
        replication: Sync::Sync,
        flush: Sync::Sync,
        partition_count: WORKERS as i32,
        has_group: true,
    };
    let accounts = theme.topics().into_iter().map(|topic| Topic { name: format!("accounts-{}", topic.name), ..topic });
    accounts.chain([input]).collect()
}

/// Runs the workers until the load ends, and then the final read.
pub async fn run(clients: Clients, mut random: Random) {
    if clients.cluster.transaction_topics.is_empty() {
        return;
    }
    clients.is_transacting.set(true);
    let readers: Vec<_> =
        clients.accounts().into_iter().flat_map(|account| readers::spawn(&clients, account)).collect();
    let workers = (0..WORKERS).map(|number| spawn_local(worker::run(clients.clone(), number, random.fork())));
    for worker in join_all(workers).await {
        worker.expect("a worker does not panic");
    }
    join_all(clients.accounts().into_iter().map(|account| readers::read_back(&clients, account))).await;
    clients.is_transacting.set(false);
    for reader in readers {
        reader.await.expect("a reader does not panic");
    }
}

impl Clients {
    fn accounts(&self) -> Vec<PartitionKey> {
        let topics = (0..).zip(self.cluster.transaction_topics.iter()).filter(|(_, of)| of.name != INPUT_TOPIC);
        topics
            .flat_map(|(topic, of)| (0..of.partition_count).map(move |partition| PartitionKey { topic, partition }))
            .collect()
    }

    fn account_topic(&self, account: PartitionKey) -> &str {
        &self.cluster.transaction_topics[usize::from(account.topic)].name
    }

    /// Records the event that `event` builds from the current time.
    fn record_step(&self, event: impl FnOnce(u64) -> TransactionEvent) {
        self.recorder.record(Event::Transaction(event(self.recorder.now_ms())));
    }
}

//! An operator that changes the topics' flush policy under load. The loss allowed for a single machine does not depend
//! on it.

use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_simulator::Random;
use tokio::time::sleep;

use crate::workload::{Clients, Phase};

pub async fn change(clients: Clients, mut random: Random) {
    let mut node = 0;
    while clients.phase.get() == Phase::Load {
        sleep(random.ms(1_000..5_000)).await;
        let topics = &clients.cluster.topics;
        let topic = topics[random.below(topics.len() as u64) as usize].name.clone();
        let flush = if random.one_in(2) { "sync" } else { "async" };
        let edit = ConfigEdit::Changes(vec![ConfigChange::Set("duolog.flush".to_owned(), flush.to_owned())]);
        let change = |broker: duolog_broker::Broker| async move {
            broker.controller().alter_topic_config(topic, edit, false).await
        };
        // After a failure the topic may have either policy.
        if clients.cluster.attempt(node, change).await.is_err() {
            node = clients.cluster.after(node);
        }
    }
}

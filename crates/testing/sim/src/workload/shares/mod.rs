//! A share group with dead letters, on a topic with committed and aborted transactions. [`duolog_checker::check::shares`] has
//! the checks of its deliveries. At the end, its lag must be zero.

mod consumer;
mod coordinator;
mod producer;

use std::cell::Cell;

use duolog_broker::Broker;
use duolog_broker::api::share::ShareProgress;
use duolog_broker::api::{ConfigEdit, GroupId, ItemResult, TopicRef};
use duolog_checker::check::shares::is_drained;
use duolog_checker::history::Event;
use duolog_checker::history::shares::{ShareEvent, group_configs};
use duolog_simulator::Random;
use duolog_types::TopicPartition;
use futures_util::future::join_all;
use tokio::task::spawn_local;

use super::extra::{Tail, eventually, header};
use super::{Clients, RECOVERY};
use crate::cluster::{Failure, new_topic, value_of};

/// The name of the topic and of the group.
const NAME: &str = "jobs";
const DEAD_LETTER_TOPIC: &str = "dlq.jobs";
const PARTITIONS: u32 = 3;
const CONSUMERS: u32 = 4;

pub async fn run(clients: &Clients, mut random: Random) {
    if !eventually(async || create(clients, &mut random).await).await {
        return clients.report(format!("cannot create {NAME}"));
    }
    record(clients, ShareEvent::Started);
    spawn_local(read_dead_letters(clients.clone()));
    let is_consuming = Cell::new(true);
    let consumers = join_all((0..CONSUMERS).map(|_| consumer::run(clients, &is_consuming, random.fork())));
    let members = join_all((0..2).map(|_| coordinator::run_members(clients, random.fork())));
    let resets = coordinator::run_resets(clients, random.fork());
    let load = async {
        producer::run(clients, random).await;
        let is_settled = |of: &Option<ShareProgress>| of.is_some_and(|of| (of.lag, of.in_flight) == (0, 0));
        if !eventually(async || progress(clients, NAME).await.is_ok_and(|all| all.iter().all(is_settled))).await {
            clients.report(format!("{NAME} lags {RECOVERY:?} after the load: {:?}", progress(clients, NAME).await));
        }
        is_consuming.set(false);
    };
    tokio::join!(consumers, members, resets, load);
    // The checker reports what is missing.
    eventually(async || clients.recorder.with_events(0, is_drained)).await;
}

/// The topic comes last, so a node that knows it also knows the group's configs.
async fn create(clients: &Clients, random: &mut Random) -> bool {
    let cluster = &clients.cluster;
    let mut letters = new_topic(DEAD_LETTER_TOPIC, 1, "sync/sync".to_owned(), None);
    letters.configs.push(("errors.deadletterqueue.group.enable".to_owned(), Some("true".to_owned())));
    let mut configs = group_configs(DEAD_LETTER_TOPIC, random.within(1_000..2_500));
    configs.push(("share.partition.max.record.locks".to_owned(), "100".to_owned()));
    configs.push(("share.assignment.interval.ms".to_owned(), "0".to_owned()));
    configs.extend(random.one_in(3).then(|| ("duolog.share.backoff.ms".to_owned(), "50,400".to_owned())));
    let configure = |broker: Broker| async move {
        broker.controller().alter_group_config(GroupId(NAME.to_owned()), ConfigEdit::Replacement(configs), false).await
    };
    cluster.create_topic(letters).await
        && cluster.retry(&mut 0, configure).await.is_ok()
        && cluster.create_topic(cluster.tier(new_topic(NAME, PARTITIONS as i32, "sync/sync".to_owned(), None))).await
}

async fn read_dead_letters(clients: Clients) {
    let mut tail = Tail::new(DEAD_LETTER_TOPIC, 0);
    while let Some(letters) = tail.next(&clients).await {
        for letter in letters {
            let event = ShareEvent::of_dead_letter(value_of(&letter), |key| header(&letter, key));
            record(&clients, event.expect("a dead letter has its headers"));
        }
    }
}

/// The progress of a group in each partition.
async fn progress(clients: &Clients, group: &str) -> Result<Vec<Option<ShareProgress>>, Failure> {
    let group = GroupId(group.to_owned());
    let describe = |broker: Broker| async move {
        let partitions = partitions(&broker)?;
        broker.partitions().share_progress(&group, &partitions).await.into_iter().collect::<ItemResult<Vec<_>>>()
    };
    clients.cluster.retry(&mut 0, describe).await
}

fn partitions(broker: &Broker) -> ItemResult<Vec<TopicPartition>> {
    let topic = broker.metadata().topic(&TopicRef::Name(NAME.to_owned()))?.id;
    Ok((0..PARTITIONS).map(|partition| TopicPartition { topic, partition }).collect())
}

fn record(clients: &Clients, event: ShareEvent) {
    clients.recorder.record(Event::Share(event));
}

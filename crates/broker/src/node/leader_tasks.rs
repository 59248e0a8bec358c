//! The tasks of a leader term. They start when its barrier is applied, and are cancelled when it ends.

use std::sync::Arc;

use crate::controller::{reconciler, split};
use crate::delivery::pop::offset_sync;
use crate::delivery::queue::proposer;
use crate::delivery::{self, locks, share};
use crate::operations::Operations;
use crate::operations::loss;
use crate::partition::{producer_expiry, retention};
use crate::replica::term::{LeaderTerm, Receivers};
use crate::services::Services;
use crate::tiering::upload::{self, local_retention};
use crate::{deferred, group, transaction};

/// Starts the tasks on the current runtime.
pub(super) fn start(operations: &Operations, term: &Arc<LeaderTerm>, receivers: Receivers) {
    let services: &Services = operations;
    let Services { settings, replicas, metadata, controller, groups, transactions, deferred, pop, .. } = services;
    if term.replica.id().is_system() {
        return term.spawn("catalog-bootstrap", |term| reconciler::initialize_catalog(controller.clone(), term));
    }
    term.spawn("reconciler", |term| reconciler::reconcile(controller.clone(), term));
    term.spawn("split", |term| split::run(controller.clone(), term));
    term.spawn_optional("loss-inquiry", |term| loss::inquiry::run(services.partitions.clone(), term));

    let config = settings.groups.clone();
    term.spawn("group-coordinator", |term| {
        group::driver::run(term, replicas.clone(), metadata.clone(), config, share::reset::push, receivers.groups)
    });
    term.spawn("offsets-feed", |term| group::offsets_feed::run(services.partitions.clone(), term));
    term.spawn("transaction-coordinator", |term| {
        transaction::driver::run(transactions.clone(), term, receivers.transactions)
    });
    term.spawn("hanging-transactions", |term| transaction::hanging::run(transactions.clone(), term));
    term.spawn("queue-locks", |term| locks::run(term, receivers.locks));

    term.spawn_on_shard("queue-proposer", |term| proposer::run(term, receivers.queues));
    term.spawn("pop-offset-sync", |term| offset_sync::publish(pop.clone(), term, groups.reset_applied.clone()));
    term.every("carried-offsets", settings.consumer_offset_interval, groups, group::carried_offsets::commit_all);
    term.spawn("share-timers", |term| share::run_timers(pop.clone(), term));

    term.spawn("delayed-delivery", |term| deferred::deliver(deferred.clone(), term));
    term.spawn("check-back", |term| deferred::check(deferred.clone(), term));
    term.spawn("publication", deferred::publish);
    term.spawn_optional("deferred-cleanup", |term| deferred::clean_up(replicas.clone(), term));

    let interval = settings.retention_check_interval;
    let observer = operations.unread_observer();
    term.spawn_optional("retention", |term| retention::run(replicas.clone(), term, interval, observer));
    term.every("light-retention", interval, pop, delivery::trim_light_queues);
    term.spawn_optional("uploader", |term| upload::run(replicas.clone(), term, interval));
    term.spawn_optional("local-retention", |term| local_retention::run(replicas.clone(), term, interval));

    term.every("consumer-expiry", offset_sync::EXPIRY_INTERVAL, pop, offset_sync::expire_idle);
    let interval = settings.producer_id_expiration_check_interval;
    let age_max = settings.producer_id_expiration;
    term.spawn_optional("producer-expiry", |term| producer_expiry::run(replicas.clone(), term, interval, age_max));
    let interval = settings.offsets_retention_check_interval;
    let age_max = settings.offsets_retention;
    term.spawn_optional("offset-expiry", |term| group::expire(groups.clone(), term, interval, age_max));
}

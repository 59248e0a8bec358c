//! Clients of the coordinator of share groups.
//!
//! A member with a live session must never be fenced, not even by a new coordinator. A confirmed reset must have reached every partition.

use std::cell::Cell;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::{GroupId, LEAVE_EPOCH};
use duolog_simulator::Random;
use duolog_types::Offset;
use kafka_protocol::messages::ShareGroupHeartbeatRequest;
use tokio::time::{Instant, sleep};

use super::{NAME, partitions, progress};
use crate::cluster::kafka::{Failure, check, text};
use crate::workload::{Clients, Phase};

/// Runs one member after another. Each lives far shorter than a session timeout.
pub async fn run_members(clients: &Clients, mut random: Random) {
    let mut node = 0;
    while clients.phase.get() == Phase::Load {
        let member_id = format!("member-{}", clients.number());
        let lost_count = Cell::new(0);
        let mut heartbeat = async |member_epoch: i32| {
            lost_count.set(0);
            let request = ShareGroupHeartbeatRequest::default()
                .with_group_id(text(NAME))
                .with_member_id(text(&member_id))
                .with_member_epoch(member_epoch)
                .with_subscribed_topic_names(Some(vec![text(NAME)]));
            let attempt = async |node| {
                let response = clients.cluster.call(node, 1, &request).await;
                lost_count.update(|count| count + u32::from(matches!(response, Err(Failure::Unknown(_)))));
                let response = response?;
                check(response.error_code).map(|()| response)
            };
            clients.cluster.retry_request(&mut node, attempt).await
        };
        let (end, mut epoch) = (Instant::now() + Duration::from_secs(random.within(1..8)), 0);
        while Instant::now() < end {
            match heartbeat(epoch).await {
                Ok(reply) => epoch = reply.member_epoch,
                // A coordinator accepts the previous epoch, but none before it.
                Err(Failure::Final(error)) if lost_count.get() <= 1 => {
                    return clients.report(format!("{NAME}: {member_id} was rejected in epoch {epoch}: {error}"));
                }
                // The request may still be served.
                Err(_) => break,
            }
            sleep(random.ms(100..600)).await;
        }
        // A member that the coordinator keeps expires later.
        let _ = heartbeat(LEAVE_EPOCH).await;
    }
}

/// Moves the start offsets of a group without members. After a failure it takes a new group, because the reset may still take effect.
pub async fn run_resets(clients: &Clients, mut random: Random) {
    let (mut failures, mut node) = (0, 0);
    while clients.phase.get() == Phase::Load {
        sleep(random.ms(500..3_000)).await;
        let Ok(ends) = progress(clients, NAME).await else { continue };
        let offsets: Vec<_> =
            ends.iter().map(|of| Offset(random.below(of.map_or(0, |of| of.end_offset.0) as u64) as i64)).collect();
        let name = format!("reset-{failures}");
        let (group, starts) = (GroupId(name.clone()), offsets.clone());
        let reset = |broker: Broker| async move {
            let starts = partitions(&broker)?.into_iter().zip(starts).collect();
            broker.groups().alter_share_offsets_at_coordinator(&group, starts).await
        };
        node = clients.cluster.after(node);
        if clients.cluster.attempt(node, reset).await.is_err() {
            failures += 1;
        } else if let Ok(found) = progress(clients, &name).await
            && !found.iter().flatten().map(|of| &of.start_offset).eq(&offsets)
        {
            clients.report(format!("{name} was reset to {offsets:?}, but has {found:?}"));
        }
    }
}

//! The traffic of a broker, of its topics and of its consumer groups.
//!
//! A node counts what it has served as the leader. A response is the sum of all reachable nodes, so a change of the leader
//! loses nothing.

use duolog_broker::activity::{Statistic, Subject, Tally, Window};
use duolog_broker::api::TopicRef;
use duolog_broker::{BrokerError, Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, BrokerGroupId, TopicId};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::data_group;
use crate::remoting::access;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;
use crate::remoting::routing::call_reachable;
use crate::remoting::server_state::Server;

/// Selects a number of a [`Tally`].
pub(super) type Figure = fn(Tally) -> u64;

pub(super) const MESSAGES: Figure = |tally| tally.records;
pub(super) const REQUESTS: Figure = |tally| tally.requests;
const BYTES: Figure = |tally| tally.bytes;

/// Tools take code 1 as "no data", and log any other error.
pub(in crate::remoting) async fn view(server: &Server, request: &Request) -> Result<Command> {
    let name = request.command.text("statsName")?;
    let key = request.command.text("statsKey")?;
    let (subject, figure) = select(server, request, name, key)?;
    // A Kafka consumer group is never measured, so 0 would be wrong.
    let if_idle = (!matches!(subject, Subject::ConsumedBy(..))).then(Statistic::default);
    let found = read(server, data_group(server, request)?, vec![subject]).await[0];
    let statistic =
        found.or(if_idle).ok_or_else(|| no_data(name, key, "no RocketMQ consumer of it has read lately"))?;
    let item = |window: Window| {
        let tally = statistic.within(window);
        let per_request = figure(tally) as f64 / tally.requests.max(1) as f64;
        json!({ "sum": figure(tally), "tps": statistic.rate(window, figure), "avgpt": per_request })
    };
    let [minute, hour, day] = [Window::Minute, Window::Hour, Window::Day].map(item);
    Ok(Command::success().with_json(&json!({ "statsMinute": minute, "statsHour": hour, "statsDay": day })))
}

/// Resolves and authorizes the name and the key of a statistic.
fn select(server: &Server, request: &Request, name: &str, key: &str) -> Result<(Subject, Figure)> {
    let of_broker = |subject: Subject| -> Result<Subject> {
        access::require_cluster(server, request, AclOperation::Describe)?;
        if key == server.config.cluster_name {
            Ok(subject)
        } else {
            Err(no_data(name, key, "expected the cluster's name"))
        }
    };
    let topic_id = |topic: &str| -> Result<TopicId> {
        access::require_topic(server, request, AclOperation::Describe, topic)?;
        match server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())) {
            Err(BrokerError::UnknownTopic(_)) => Err(no_data(name, key, "the topic does not exist")),
            head => Ok(head?.id),
        }
    };
    let of_group = |subject: fn(TopicId, GroupId) -> Subject| -> Result<Subject> {
        let (topic, group) = key.split_once('@').ok_or_else(|| no_data(name, key, "expected TOPIC@GROUP"))?;
        let group = GroupId(group.to_owned());
        access::require_group(server, request, AclOperation::Describe, &group)?;
        Ok(subject(topic_id(topic)?, group))
    };
    Ok(match name {
        "BROKER_PUT_NUMS" => (of_broker(Subject::Produced)?, MESSAGES),
        "BROKER_GET_NUMS" => (of_broker(Subject::Consumed)?, MESSAGES),
        "TOPIC_PUT_NUMS" => (Subject::ProducedTo(topic_id(key)?), MESSAGES),
        "TOPIC_PUT_SIZE" => (Subject::ProducedTo(topic_id(key)?), BYTES),
        "GROUP_GET_NUMS" => (of_group(Subject::ConsumedBy)?, MESSAGES),
        "GROUP_GET_SIZE" => (of_group(Subject::ConsumedBy)?, BYTES),
        "SNDBCK_PUT_NUMS" => (of_group(Subject::SentBackBy)?, MESSAGES),
        _ => return Err(no_data(name, key, "Duolog does not measure it")),
    })
}

fn no_data(name: &str, key: &str, reason: &str) -> RemotingError {
    RemotingError::new(codes::SYSTEM_ERROR, format!("statistic {name:.80} has no data for \"{key:.500}\": {reason}"))
}

/// The messages per second of all subjects together, in the last minute.
pub(super) async fn message_rate(server: &Server, broker_group: BrokerGroupId, subjects: Vec<Subject>) -> f64 {
    let found = read(server, broker_group, subjects).await;
    found.iter().flatten().fold(0.0, |sum, statistic| sum + statistic.rate(Window::Minute, MESSAGES))
}

/// The statistic of each subject; `None` if no node has one.
pub(super) async fn read(
    server: &Server,
    broker_group: BrokerGroupId,
    subjects: Vec<Subject>,
) -> Vec<Option<Statistic>> {
    let mut sums: Vec<Option<Statistic>> = vec![None; subjects.len()];
    for parts in call_reachable(server, ReadStatistics { broker_group, subjects }).await.into_values() {
        for (sum, part) in sums.iter_mut().zip(parts) {
            if let Some(part) = part {
                *sum.get_or_insert_default() += part;
            }
        }
    }
    sums
}

/// Returns a node's part of each statistic.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct ReadStatistics {
    broker_group: BrokerGroupId,
    subjects: Vec<Subject>,
}

impl Call for ReadStatistics {
    const NAME: &'static str = "remoting.read_statistics";
    type Service = Server;
    type Response = Vec<Option<Statistic>>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let hosts = server.broker.metadata().hosts_of(self.broker_group);
        let total = |subject: &Subject| {
            hosts.iter().filter_map(|host| server.broker.operations().statistic(*host, subject)).reduce(
                |mut sum, part| {
                    sum += part;
                    sum
                },
            )
        };
        Ok(self.subjects.iter().map(total).collect())
    }
}

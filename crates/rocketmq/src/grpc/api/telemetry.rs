//! Telemetry: a stream for the settings exchange and for later commands from the node to the client.

use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::MessageApi;
use duolog_record::group::GroupId;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::common::error_codes::{Refusal, ok};
use crate::grpc::access::{RequiredActions, authenticate, authorize, identify};
use crate::grpc::client_registry::Commands;
use crate::grpc::names;
use crate::grpc::request_context::Caller;
use crate::grpc::server_state::Context;
use crate::grpc::settings;
use crate::proto::settings::PubSub;
use crate::proto::telemetry_command::Command;
use crate::proto::{Code, Settings, TelemetryCommand};

/// Maximum commands queued for a client.
const COMMANDS_MAX: usize = 64;
/// The stream is closed if the client reads nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the stream to the client. It ends with the client's stream or on shutdown.
pub(crate) fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    commands: Streaming<TelemetryCommand>,
) -> ReceiverStream<Result<TelemetryCommand, Status>> {
    let (sender, answers) = mpsc::channel(COMMANDS_MAX);
    let caller = Arc::new(caller);
    tokio::spawn(async move {
        let stop = context.stop.clone();
        let admitted = caller.check().and_then(|()| authenticate(&context, &caller));
        let attached = admitted.and_then(|()| context.clients.attach(&caller, sender.clone()));
        match attached {
            Ok(stream) => {
                tokio::select! {
                    () = listen(&context, &caller, commands, &sender) => {}
                    () = stop.cancelled() => {}
                    () = sender.closed() => {}
                }
                context.clients.detach(&caller.client_id, stream);
            }
            Err(refusal) => {
                let _ = sender.send(Ok(rejection(&context, &refusal))).await;
            }
        }
    });
    ReceiverStream::new(answers)
}

async fn listen<B: MessageApi>(
    context: &Context<B>,
    caller: &Caller,
    mut commands: Streaming<TelemetryCommand>,
    sender: &Commands,
) {
    let mut needs = Vec::new();
    loop {
        let command = tokio::select! {
            command = commands.message() => command,
            () = sleep(context.config.access.stream_check_interval()) => {
                // The stream is long-lived and carries half messages, so check again for revoked users and permissions.
                let still = identify(context, caller).and_then(|()| authorize(context, caller, || Ok(needs.clone())));
                match still {
                    Err(refusal) if !refusal.is_transient() => {
                        let _ = timeout(WRITE_TIMEOUT, sender.send(Ok(rejection(context, &refusal)))).await;
                        return;
                    }
                    _ => continue,
                }
            }
        };
        let command = match command {
            Ok(Some(TelemetryCommand { command, .. })) => command,
            Ok(None) => return,
            // A broken stream ends like a closed one, and the client opens another. Report the error if it is still
            // connected.
            Err(status) => {
                let _ = sender.try_send(Err(status));
                return;
            }
        };
        let Some(Command::Settings(requested)) = command else {
            // Ignore replies to commands that this version never sends.
            continue;
        };
        let allowed = identify(context, caller).and_then(|()| {
            needs = requested.needs(context)?;
            authorize(context, caller, || Ok(needs.clone()))
        });
        let (answer, is_rejected) = match allowed.and_then(|()| describe(context, caller, requested)) {
            Ok(answer) => {
                context.metrics.count_answer(Code::Ok);
                (TelemetryCommand { status: Some(ok()), command: Some(Command::Settings(answer)) }, false)
            }
            Err(refusal) => (rejection(context, &refusal), true),
        };
        let is_sent = matches!(timeout(WRITE_TIMEOUT, sender.send(Ok(answer))).await, Ok(Ok(())));
        // Some clients wait for settings for as long as the stream is open.
        if !is_sent || is_rejected {
            return;
        }
    }
}

fn rejection<B: MessageApi>(context: &Context<B>, refusal: &Refusal) -> TelemetryCommand {
    context.metrics.count_answer(refusal.code());
    TelemetryCommand { status: Some(refusal.status()), command: None }
}

/// Records a client's settings and returns the reply.
fn describe<B: MessageApi>(context: &Context<B>, caller: &Caller, requested: Settings) -> Result<Settings, Refusal> {
    let mut group = None;
    let (topics, is_fifo) = match &requested.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            let topics: Result<Vec<String>, Refusal> =
                publishing.topics.iter().map(|topic| names::topic(Some(topic))).collect();
            (topics?, false)
        }
        Some(PubSub::Subscription(subscription)) => {
            let topics: Result<Vec<String>, Refusal> =
                subscription.subscriptions.iter().map(|entry| names::topic(entry.topic.as_ref())).collect();
            let topics = topics?;
            let name = subscription.group.as_ref().map(|group| names::group(Some(group))).transpose()?;
            // A push consumer has one mode for all topics, so any FIFO topic makes it FIFO.
            let is_fifo = topics.iter().any(|topic| is_fifo(context, name.as_ref(), topic));
            group = name;
            (topics, is_fifo)
        }
        None => {
            let reason = "the settings have neither `publishing` nor `subscription`";
            return Err(Refusal::new(Code::BadRequest, reason));
        }
    };
    let config = group.as_ref().map(|group| context.broker.group_config(group)).unwrap_or_default();
    context.clients.described(&caller.client_id, &requested, topics, group)?;
    Ok(settings::answer(requested, is_fifo, &config))
}

fn is_fifo<B: MessageApi>(context: &Context<B>, group: Option<&GroupId>, topic: &str) -> bool {
    let config = group.map(|group| context.broker.group_config(group)).unwrap_or_default();
    let view = context.broker.topic(&TopicRef::Name(topic.to_owned()));
    view.is_ok_and(|view| settings::is_in_order(&config, &view))
}

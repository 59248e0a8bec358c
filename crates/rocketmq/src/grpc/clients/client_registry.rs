//! Registry of the clients connected to this node: type, last activity and telemetry streams.
//!
//! Clients of other nodes are not tracked. A client connects to every node that leads a queue of its topics.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::clients::{self, ConnectedClient, Selection};
use duolog_record::group::GroupId;
use duolog_types::{NodeId, Protocol};
use parking_lot::Mutex;
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::grpc::clients::profile::Profile;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::proto::settings::PubSub;
use crate::proto::telemetry_command::Command;
use crate::proto::{ClientType, Code, Settings, Status, TelemetryCommand, VerifyMessageCommand};

/// Sender half of a client's telemetry stream.
pub(crate) type Commands = Sender<Result<TelemetryCommand, tonic::Status>>;

/// Maximum topics tracked per client.
const TOPICS_MAX: usize = 10_000;

pub(crate) struct Clients {
    known: Mutex<Registry>,
    clients_max: usize,
    expiration: Duration,
}

#[derive(Default)]
struct Registry {
    clients: HashMap<String, Client>,
    /// Client count per user.
    of_user: HashMap<String, usize>,
}

/// The role in a client's settings, for which it was authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// No settings received yet.
    Unknown,
    Publishes,
    Subscribes,
}

/// A telemetry stream.
struct Stream {
    number: u64,
    /// The caller that opened the stream.
    context: Arc<RequestContext>,
    commands: Commands,
    /// Who waits for the result of a `VerifyMessageCommand`, by nonce.
    verifications: HashMap<String, oneshot::Sender<Status>>,
}

struct Client {
    seen: Instant,
    kind: ClientType,
    role: Role,
    /// Topics that the client publishes or subscribes to.
    topics: HashSet<String>,
    /// Whether it has sent half messages, and so can resolve transaction checks.
    sends_half_messages: bool,
    /// Maximum delivery attempts from a consumer's settings.
    attempts_max: Option<u32>,
    /// A consumer's group.
    group: Option<GroupId>,
    /// Telemetry streams, newest last. A client opens one per address of this node.
    streams: Vec<Stream>,
    next_stream: u64,
    profile: Option<Profile>,
}

impl Client {
    fn new() -> Self {
        Self {
            seen: Instant::now(),
            kind: ClientType::Unspecified,
            role: Role::Unknown,
            topics: HashSet::new(),
            sends_half_messages: false,
            attempts_max: None,
            group: None,
            streams: Vec::new(),
            next_stream: 0,
            profile: None,
        }
    }

    fn is_producer_of(&self, topic: &str) -> bool {
        self.role == Role::Publishes && self.topics.contains(topic)
    }

    /// `None` unless it is selected, has sent its settings and has a stream.
    fn listed(&self, id: &str, selection: &Selection, node: NodeId) -> Option<ConnectedClient> {
        let role = match (self.role, self.kind) {
            (Role::Publishes, _) if *selection == Selection::Producers => clients::Role::Producer,
            _ if !selection.has_group(self.group.as_ref()?) => return None,
            (_, ClientType::PushConsumer | ClientType::LitePushConsumer) => clients::Role::PushConsumer,
            (_, ClientType::PullConsumer) => clients::Role::PullConsumer,
            _ => clients::Role::SimpleConsumer,
        };
        let profile = self.profile.as_ref()?;
        let stream = self.streams.last()?;
        Some(ConnectedClient {
            protocol: Protocol::Rocketmq,
            client_id: id.to_owned(),
            group: self.group.as_ref().map(|group| group.0.clone()),
            role,
            session: stream.context.session().clone(),
            language: profile.language.to_owned(),
            version: profile.version.clone(),
            is_broadcasting: false,
            topics: self.topics.iter().map(|topic| (topic.clone(), profile.filter(topic))).collect(),
            started_at: Some(profile.started_at),
            nodes: vec![node],
        })
    }

    fn set_role(&mut self, role: Role) {
        // Settings always list all subscriptions, and these must never count as published topics.
        if [self.role, role].contains(&Role::Subscribes) {
            self.topics.clear();
        }
        self.role = role;
    }

    fn add(&mut self, topic: String) {
        if self.topics.len() < TOPICS_MAX {
            self.topics.insert(topic);
        }
    }
}

impl Clients {
    pub(crate) fn new(clients_max: usize, expiration: Duration) -> Self {
        Self { known: Mutex::default(), clients_max, expiration }
    }

    /// Records client activity.
    ///
    /// # Errors
    /// The client limit of the node or of the user is reached.
    pub(crate) fn record_heartbeat(&self, id: &str, kind: ClientType) -> Result<(), RequestError> {
        self.change(id, |client| {
            if kind != ClientType::Unspecified {
                client.kind = kind;
            }
        })
    }

    /// Records a client's settings. `topics` are those that it publishes or subscribes to.
    ///
    /// # Errors
    /// As [`Clients::record_heartbeat`].
    pub(crate) fn described(
        &self,
        id: &str,
        settings: &Settings,
        topics: Vec<String>,
        group: Option<GroupId>,
    ) -> Result<(), RequestError> {
        self.change(id, |client| {
            client.kind = settings.client_type();
            match settings.pub_sub {
                Some(PubSub::Publishing(_)) => client.set_role(Role::Publishes),
                Some(PubSub::Subscription(_)) => client.set_role(Role::Subscribes),
                None => {}
            }
            client.group = group;
            topics.into_iter().for_each(|topic| client.add(topic));
            if let Some(PubSub::Subscription(_)) = settings.pub_sub {
                let requested =
                    settings.backoff_policy.as_ref().and_then(|policy| u32::try_from(policy.max_attempts).ok());
                client.attempts_max = requested.filter(|attempts| *attempts > 0);
            }
        })
    }

    /// Registers a telemetry stream and returns its number.
    ///
    /// # Errors
    /// As [`Clients::record_heartbeat`].
    pub(crate) fn attach(&self, context: &Arc<RequestContext>, commands: Commands) -> Result<u64, RequestError> {
        self.change(&context.client_id, |client| {
            client.next_stream += 1;
            let number = client.next_stream;
            client.streams.push(Stream { number, context: context.clone(), commands, verifications: HashMap::new() });
            number
        })
    }

    /// Unregisters a telemetry stream.
    pub(crate) fn detach(&self, id: &str, stream: u64) {
        if let Some(client) = self.known.lock().clients.get_mut(id) {
            client.streams.retain(|open| open.number != stream);
            client.seen = Instant::now();
        }
    }

    /// Records that a known producer sends transactional messages to a topic.
    pub(crate) fn publishes(&self, id: &str, topic: &str) {
        if let Some(client) = self.known.lock().clients.get_mut(id)
            && client.role != Role::Subscribes
        {
            client.sends_half_messages = true;
            if !client.topics.contains(topic) {
                client.add(topic.to_owned());
            }
        }
    }

    /// Removes a client that terminated.
    pub(crate) fn remove(&self, id: &str) {
        let known = &mut *self.known.lock();
        if known.clients.remove(id).is_some() {
            uncount(&mut known.of_user, id);
        }
    }

    /// Maximum delivery attempts from a consumer's settings, if any.
    pub(crate) fn attempts_max(&self, id: &str) -> Option<u32> {
        self.known.lock().clients.get(id)?.attempts_max
    }

    /// Whether the client is a known simple consumer, which receives without a queue assignment.
    pub(crate) fn is_simple_consumer(&self, id: &str) -> bool {
        matches!(self.kind(id), Some(ClientType::SimpleConsumer | ClientType::LiteSimpleConsumer))
    }

    /// Whether the client is a known push consumer, which polls each node in its assignment.
    pub(crate) fn is_push_consumer(&self, id: &str) -> bool {
        matches!(self.kind(id), Some(ClientType::PushConsumer | ClientType::LitePushConsumer))
    }

    fn kind(&self, id: &str) -> Option<ClientType> {
        self.known.lock().clients.get(id).map(|client| client.kind)
    }

    /// A group's connected consumers of a topic, sorted. Always includes the caller.
    pub(crate) fn consumers(&self, group: &GroupId, topic: &str, context: &str) -> Vec<String> {
        let known = self.known.lock();
        let is_one = |client: &Client| {
            client.group.as_ref() == Some(group) && client.topics.contains(topic) && !client.streams.is_empty()
        };
        let others = known.clients.iter().filter(|(_, client)| is_one(client)).map(|(id, _)| id.clone());
        let consumers: BTreeSet<String> = others.chain([context.to_owned()]).collect();
        consumers.into_iter().collect()
    }

    /// Source address of the client's newest telemetry stream.
    pub(crate) fn host(&self, id: &str) -> Option<String> {
        self.known.lock().clients.get(id)?.streams.last().map(|stream| stream.context.session().host.to_string())
    }

    /// Sends a command to a client, on its newest stream that has room. Returns whether it was queued.
    pub(crate) fn send_to(&self, id: &str, command: &TelemetryCommand) -> bool {
        self.send_if(id, command, |_| true)
    }

    /// The ids of the producers that can receive a transaction check of the topic, and whether each has sent half messages.
    /// `may` authorizes a stream's caller. It may be slow, so it runs outside the lock, which every request needs.
    pub(crate) fn producers(&self, topic: &str, may: impl Fn(&RequestContext) -> bool) -> Vec<(String, bool)> {
        let mut producers: Vec<_> = (self.known.lock().clients.iter())
            .filter(|(_, client)| client.is_producer_of(topic))
            .map(|(id, client)| (id.clone(), client.sends_half_messages))
            .collect();
        producers.retain(|(id, _)| self.authorized_streams(id, &may).any(|commands| !commands.is_closed()));
        producers
    }

    /// As [`Clients::send_to`], but only on a stream whose caller `may` authorizes.
    pub(crate) fn send_if(&self, id: &str, command: &TelemetryCommand, may: impl Fn(&RequestContext) -> bool) -> bool {
        self.authorized_streams(id, may).any(|commands| commands.try_send(Ok(command.clone())).is_ok())
    }

    /// The newest stream comes first.
    fn authorized_streams(&self, id: &str, may: impl Fn(&RequestContext) -> bool) -> impl Iterator<Item = Commands> {
        let known = self.known.lock();
        let streams = known.clients.get(id).into_iter().flat_map(|client| client.streams.iter().rev());
        let streams: Vec<_> = streams.map(|stream| (stream.context.clone(), stream.commands.clone())).collect();
        streams.into_iter().filter_map(move |(context, commands)| may(&context).then_some(commands))
    }

    /// Replaces the profile of a known client, except for its start time.
    pub(crate) fn set_profile(&self, id: &str, mut profile: Profile) {
        if let Some(client) = self.known.lock().clients.get_mut(id) {
            profile.started_at = client.profile.as_ref().unwrap_or(&profile).started_at;
            client.profile = Some(profile);
        }
    }

    /// The selected clients of this node.
    pub(crate) fn list(&self, selection: &Selection, node: NodeId) -> Vec<ConnectedClient> {
        self.known.lock().clients.iter().filter_map(|(id, client)| client.listed(id, selection, node)).collect()
    }

    /// Queues a command for a client, and returns the receiver of its result. `None` if no stream takes it.
    pub(crate) fn verify(&self, id: &str, command: VerifyMessageCommand) -> Option<oneshot::Receiver<Status>> {
        let mut known = self.known.lock();
        let stream = known.clients.get_mut(id)?.streams.last_mut()?;
        let (sender, result) = oneshot::channel();
        stream.verifications.retain(|_, waiting| !waiting.is_closed());
        stream.verifications.insert(command.nonce.clone(), sender);
        let command = TelemetryCommand { status: None, command: Some(Command::VerifyMessageCommand(command)) };
        stream.commands.try_send(Ok(command)).is_ok().then_some(result)
    }

    /// Passes a client's result to the caller of [`Clients::verify`].
    pub(crate) fn verified(&self, id: &str, nonce: &str, status: Status) {
        if let Some(client) = self.known.lock().clients.get_mut(id)
            && let Some(waiting) = client.streams.iter_mut().find_map(|stream| stream.verifications.remove(nonce))
        {
            drop(waiting.send(status));
        }
    }

    /// Expires inactive clients. A client with an open stream never expires.
    pub(crate) fn expire(&self) {
        let Registry { clients, of_user } = &mut *self.known.lock();
        clients.retain(|id, client| {
            client.streams.retain(|stream| !stream.commands.is_closed());
            let stays = !client.streams.is_empty() || client.seen.elapsed() < self.expiration;
            if !stays {
                uncount(of_user, id);
            }
            stays
        });
    }

    pub(crate) fn count(&self) -> usize {
        self.known.lock().clients.len()
    }

    fn change<T>(&self, id: &str, change: impl FnOnce(&mut Client) -> T) -> Result<T, RequestError> {
        let known = &mut *self.known.lock();
        if !known.clients.contains_key(id) {
            self.check_capacity(known, id)?;
            if let Some(user) = user_of(id) {
                *known.of_user.entry(user.to_owned()).or_default() += 1;
            }
        }
        let client = known.clients.entry(id.to_owned()).or_insert_with(Client::new);
        client.seen = Instant::now();
        Ok(change(client))
    }

    /// One user may take at most half of the capacity, so that it cannot lock out all others.
    fn check_capacity(&self, known: &Registry, id: &str) -> Result<(), RequestError> {
        let reject = |message: String| Err(RequestError::new(Code::TooManyRequests, message));
        let count = known.clients.len();
        if count >= self.clients_max {
            return reject(format!("this node has reached its limit of {count} clients"));
        }
        let (Some(user), half) = (user_of(id), self.clients_max.div_ceil(2)) else { return Ok(()) };
        if known.of_user.get(user).is_some_and(|count| *count >= half) {
            return reject(format!("user {user:?} has reached its limit of {half} clients on this node"));
        }
        Ok(())
    }
}

/// Decrements the client count of the id's user.
fn uncount(of_user: &mut HashMap<String, usize>, id: &str) {
    if let Some(user) = user_of(id)
        && let Some(count) = of_user.get_mut(user)
    {
        *count -= 1;
        if *count == 0 {
            of_user.remove(user);
        }
    }
}

/// With authentication an id starts with the user name; see [`RequestContext::client_id`].
fn user_of(id: &str) -> Option<&str> {
    id.split_once('/').map(|(user, _)| user)
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tonic::metadata::MetadataMap;

    use super::*;
    use crate::proto::{Publishing, RetryPolicy, Subscription};

    fn clients() -> Clients {
        Clients::new(3, Duration::from_secs(120))
    }

    fn context(id: &str) -> Arc<RequestContext> {
        let mut metadata = MetadataMap::new();
        metadata.insert("x-mq-client-id", id.parse().unwrap());
        Arc::new(RequestContext::of(metadata))
    }

    fn anybody(_: &RequestContext) -> bool {
        true
    }

    fn producer() -> Settings {
        let pub_sub = Some(PubSub::Publishing(Publishing::default()));
        let mut settings = Settings { pub_sub, ..Settings::default() };
        settings.set_client_type(ClientType::Producer);
        settings
    }

    /// Connects producers "a" and "b" of topic "t" and returns their command streams.
    fn two_producers(clients: &Clients) -> Vec<mpsc::Receiver<Result<TelemetryCommand, tonic::Status>>> {
        let connect = |id| {
            let (sender, receiver) = mpsc::channel(4);
            clients.described(id, &producer(), vec!["t".to_owned()], None).unwrap();
            clients.attach(&context(id), sender).unwrap();
            receiver
        };
        ["a", "b"].map(connect).into()
    }

    #[test]
    fn connected_producers_of_the_topic_are_listed() {
        let clients = clients();
        let listed = |topic| BTreeSet::from_iter(clients.producers(topic, anybody));
        let mut streams = two_producers(&clients);
        clients.publishes("b", "t");
        assert_eq!(listed("t"), [("a".to_owned(), false), ("b".to_owned(), true)].into());
        assert!(listed("other").is_empty());
        drop(streams.remove(0));
        assert_eq!(listed("t"), [("b".to_owned(), true)].into());
        clients.remove("b");
        assert!(listed("t").is_empty());
    }

    #[test]
    fn closing_stream_keeps_older_stream() {
        let clients = clients();
        let (older, mut received) = mpsc::channel(4);
        let (newer, _gone) = mpsc::channel(4);
        clients.described("a", &producer(), vec!["t".to_owned()], None).unwrap();
        clients.attach(&context("a"), older).unwrap();
        let newer = clients.attach(&context("a"), newer).unwrap();
        clients.detach("a", newer);
        assert!(clients.send_if("a", &TelemetryCommand::default(), anybody));
        assert!(received.try_recv().is_ok());
    }

    #[test]
    fn only_authorized_publishers_are_checked() {
        let clients = clients();
        let subscription =
            Settings { pub_sub: Some(PubSub::Subscription(Subscription::default())), ..Settings::default() };
        let (sender, mut received) = mpsc::channel(4);
        clients.attach(&context("a"), sender).unwrap();
        let is_listed = || !clients.producers("t", anybody).is_empty();
        clients.publishes("a", "t");
        assert!(!is_listed(), "its settings are not known yet");
        // Without a group.
        clients.described("a", &subscription, vec!["t".to_owned()], None).unwrap();
        clients.publishes("a", "t");
        assert!(!is_listed(), "it subscribes");
        clients.described("a", &producer(), vec!["other".to_owned()], None).unwrap();
        assert!(!is_listed(), "it has subscribed once, but publishes to another topic");
        clients.publishes("a", "t");
        let command = TelemetryCommand::default();
        let others = |context: &RequestContext| context.client_id != "a";
        assert!(clients.producers("t", others).is_empty() && !clients.send_if("a", &command, others));
        assert!(received.try_recv().is_err());
        assert!(is_listed() && clients.send_if("a", &command, anybody) && received.try_recv().is_ok());
    }

    #[test]
    fn permissions_are_checked_outside_lock() {
        let clients = clients();
        let (sender, mut received) = mpsc::channel(4);
        clients.described("a", &producer(), vec!["t".to_owned()], None).unwrap();
        clients.attach(&context("a"), sender).unwrap();
        let is_free = |_: &RequestContext| clients.known.try_lock().is_some();
        assert_eq!(clients.producers("t", is_free).len(), 1);
        assert!(clients.send_if("a", &TelemetryCommand::default(), is_free) && received.try_recv().is_ok());
    }

    #[test]
    fn consumer_may_set_max_delivery_attempts() {
        let clients = clients();
        assert_eq!(clients.attempts_max("c"), None);
        let mut settings = Settings {
            pub_sub: Some(PubSub::Subscription(Subscription::default())),
            backoff_policy: Some(RetryPolicy { max_attempts: 5, strategy: None }),
            ..Settings::default()
        };
        settings.set_client_type(ClientType::SimpleConsumer);
        let group = GroupId("g".to_owned());
        clients.described("c", &settings, vec!["t".to_owned()], Some(group.clone())).unwrap();
        assert_eq!(clients.consumers(&group, "t", "b"), ["b"], "c has no stream");
        let (sender, _receiver) = mpsc::channel(1);
        clients.attach(&context("c"), sender).unwrap();
        assert_eq!(clients.consumers(&group, "t", "b"), ["b", "c"]);
        assert_eq!(clients.consumers(&group, "other", "b"), ["b"]);
        assert!(clients.producers("t", anybody).is_empty());
        assert_eq!(clients.attempts_max("c"), Some(5));
        assert!(clients.is_simple_consumer("c") && !clients.is_simple_consumer("d"));
        clients.record_heartbeat("p", ClientType::PushConsumer).unwrap();
        assert!(clients.is_push_consumer("p") && !clients.is_push_consumer("c"));
    }

    #[test]
    fn clients_are_limited_and_idle_ones_expire() {
        let clients = Clients::new(2, Duration::ZERO);
        let (sender, receiver) = mpsc::channel(1);
        clients.attach(&context("a"), sender).unwrap();
        clients.record_heartbeat("b", ClientType::Producer).unwrap();
        assert_eq!(clients.record_heartbeat("c", ClientType::Producer).unwrap_err().code(), Code::TooManyRequests);
        clients.record_heartbeat("a", ClientType::Producer).unwrap();
        clients.expire();
        assert_eq!(clients.count(), 1, "the one with a stream stays");
        drop(receiver);
        clients.expire();
        assert_eq!(clients.count(), 0);
    }

    #[test]
    fn user_is_limited_to_half_of_client_slots() {
        let clients = Clients::new(4, Duration::ZERO);
        let record_heartbeat =
            |id: &str| clients.record_heartbeat(id, ClientType::Producer).map_err(|rejection| rejection.code());
        assert_eq!(
            ["a/1", "a/2", "a/1", "a/3"].map(record_heartbeat),
            [Ok(()), Ok(()), Ok(()), Err(Code::TooManyRequests)]
        );
        clients.remove("a/1");
        clients.remove("a/1");
        assert_eq!(["a/3", "a/4", "b/1"].map(record_heartbeat), [Ok(()), Err(Code::TooManyRequests), Ok(())]);
        clients.expire();
        assert!(clients.known.lock().of_user.is_empty());
        assert_eq!(record_heartbeat("a/4"), Ok(()));
    }
}

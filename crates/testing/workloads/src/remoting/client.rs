//! A client of one broker, with one request in flight.
//!
//! Like the Java client, it refreshes its route only periodically, so it keeps using a former leader. After a failure it
//! uses the broker's VIP port on the next node. In both cases a node must forward its requests. Behind a load
//! balancer, the balancer chooses the node of each connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_checker::history::messages::Outcome;
use duolog_rocketmq::testing::{Frame, SUCCESS};
use duolog_types::{BrokerGroupId, BrokerPorts};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::Queue;
use crate::access::{Access, Stream, split};
use crate::context::{CALL_LIMIT, Context, PAUSE};

/// Half of the Java client's interval, so that a short run refreshes its routes during the faults.
const ROUTE_INTERVAL: Duration = Duration::from_secs(15);
/// A node without a majority does not respond to a route request.
const ROUTE_LIMIT: Duration = Duration::from_secs(1);

/// The codes other than `SUCCESS` that are not errors: a pull without messages (19 to 21), and no committed offset.
const EMPTY_RESULTS: std::ops::RangeInclusive<i32> = 19..=22;

pub struct Client {
    context: Arc<Context>,
    topic: String,
    queue: Queue,
    /// Selects the next node to try.
    turn: usize,
    /// The broker's address, and the time of the last route request. `None` before the first route.
    route: Option<(String, Instant)>,
    socket: Option<Stream>,
}

impl Client {
    pub fn new(context: &Arc<Context>, topic: &str, queue: Queue) -> Client {
        let (context, turn) = (Arc::clone(context), context.number() as usize);
        Client { context, topic: topic.to_owned(), queue, turn, route: None, socket: None }
    }

    /// Sends one request to one node.
    ///
    /// # Errors
    /// The request failed or got no response. It may take effect, also later. The backoff has already elapsed.
    pub async fn call(&mut self, request: &Frame) -> Result<Frame, String> {
        self.refresh_route().await;
        let Some((address, routed_at)) = self.route.clone() else {
            sleep(PAUSE).await;
            return Err("no name server gave a route".to_owned());
        };
        let (access, limit) = (&self.context.setup.access, self.context.scale(CALL_LIMIT));
        let error = match timeout(limit, exchange(access, &mut self.socket, &address, request)).await {
            Ok(Ok(response)) if response.code == SUCCESS || EMPTY_RESULTS.contains(&response.code) => {
                return Ok(response);
            }
            Ok(Ok(response)) => format!("code {}: {}", response.code, response.remark),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response in {} ms", limit.as_millis()),
        };
        self.socket = None;
        self.route = Some((self.next_address(self.queue.broker_group), routed_at));
        sleep(PAUSE).await;
        Err(error)
    }

    /// Keeps the old address if the name server gives no route.
    async fn refresh_route(&mut self) {
        if self.route.as_ref().is_some_and(|(_, routed_at)| routed_at.elapsed() < ROUTE_INTERVAL) {
            return;
        }
        let (name_server, request, mut socket) = (self.next_address(0), Frame::route(&self.topic), None);
        let (access, limit) = (&self.context.setup.access, self.context.scale(ROUTE_LIMIT));
        let found = match timeout(limit, exchange(access, &mut socket, &name_server, &request)).await {
            Ok(Ok(route)) if route.code == SUCCESS => broker_address(&route, &self.queue.broker_name()),
            _ => None,
        };
        let old = self.route.take().map(|(address, _)| address);
        self.route = found.or(old).map(|address| (address, Instant::now()));
        self.socket = None;
    }

    /// A broker group's VIP port on the next node. That of group 0 is the name server's.
    fn next_address(&mut self, broker_group: u16) -> String {
        self.turn += 1;
        let (host, first_port) = split(&self.context.setup.nodes[self.context.node_at(self.turn)].remoting);
        duolog_types::format_address(host, BrokerPorts::of(first_port, BrokerGroupId(broker_group.into())).vip)
    }
}

/// Requests the list of brokers.
pub async fn check_access(access: &Access, address: &str) -> anyhow::Result<()> {
    const GET_BROKER_CLUSTER_INFO: i32 = 106;
    exchange(access, &mut None, address, &Frame::new(GET_BROKER_CLUSTER_INFO, &[])).await?;
    Ok(())
}

/// No error code proves that a request had no effect.
pub fn outcome(response: &Result<Frame, String>) -> Outcome {
    response.as_ref().map_or_else(|error| Outcome::Open(error.clone()), |_| Outcome::Ok)
}

/// A numeric field of a response.
///
/// # Panics
/// If the response lacks it. The task's outstanding work then fails the run.
pub fn number(response: &Frame, name: &str) -> i64 {
    let number = response.fields.get(name).and_then(|text| text.parse::<i64>().ok());
    number.unwrap_or_else(|| panic!("a response with code {} has no number {name}", response.code))
}

fn broker_address(route: &Frame, name: &str) -> Option<String> {
    let route = route.json();
    let broker = route["brokerDatas"].as_array()?.iter().find(|broker| broker["brokerName"] == name)?;
    broker["brokerAddrs"]["0"].as_str().map(str::to_owned)
}

/// Connects if necessary. The caller must drop the socket after an error or a timeout.
async fn exchange(access: &Access, socket: &mut Option<Stream>, address: &str, request: &Frame) -> io::Result<Frame> {
    if socket.is_none() {
        *socket = Some(access.connect(address, access.remoting_tls.as_ref()).await?);
    }
    let socket = socket.as_mut().expect("it is connected");
    socket.write_all(&access.encode(request)).await?;
    socket.flush().await?;
    loop {
        let length = socket.read_u32().await?;
        let mut bytes = vec![0_u8; length as usize];
        socket.read_exact(&mut bytes).await?;
        let frame = Frame::decode(bytes.into());
        if frame.is_response() {
            return Ok(frame);
        }
    }
}

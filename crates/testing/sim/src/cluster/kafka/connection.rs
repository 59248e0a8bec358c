//! A pipelined Kafka connection. It checks that the responses are complete and in request order.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use duolog_net::{Network, Socket};
use duolog_simulator::host;
use kafka_protocol::protocol::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::failure::Failure;
use crate::front_ends::KAFKA_PORT;

/// A client disconnects if a response does not arrive in this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to one node. It closes when its last handle and its last pending response are dropped.
#[derive(Clone)]
pub struct Connection {
    requests: mpsc::UnboundedSender<Queued>,
    next_correlation_id: Arc<AtomicI32>,
    close: CancellationToken,
}

/// A request that has not been written.
struct Queued {
    frame: Bytes,
    pending: Pending,
}

/// The receiver of a response frame.
type Pending = oneshot::Sender<Result<Bytes, Failure>>;

impl Connection {
    /// Starts to connect. Requests may be sent at once.
    pub fn open(network: Network, node_id: u32) -> Self {
        let ((requests, mut queued), close) = (mpsc::unbounded_channel(), CancellationToken::new());
        let closed = close.clone();
        tokio::spawn(async move {
            closed.run_until_cancelled(run(&network, node_id, &mut queued)).await;
            queued.close();
            while let Ok(unsent) = queued.try_recv() {
                unsent.reject();
            }
        });
        Self { requests, next_correlation_id: Arc::default(), close }
    }

    pub fn is_closed(&self) -> bool {
        self.requests.is_closed() || self.close.is_cancelled()
    }

    /// Queues a request at once, so requests are written in the order of the calls.
    pub fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, Failure>> + use<R> {
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let frame = duolog_kafka_wire::frame(version, correlation_id, request);
        let (pending, response) = oneshot::channel();
        if let Err(unsent) = self.requests.send(Queued { frame, pending }) {
            unsent.0.reject();
        }
        let response = self.clone().receive(response);
        async move { Ok(duolog_kafka_wire::response(version, response.await?).1) }
    }

    async fn receive(self, response: oneshot::Receiver<Result<Bytes, Failure>>) -> Result<Bytes, Failure> {
        let Ok(received) = timeout(REQUEST_TIMEOUT, response).await else {
            self.close.cancel();
            return Err(Failure::Unknown("the request timed out".to_owned()));
        };
        received.unwrap_or_else(|_| Err(Failure::Unknown("the connection was lost".to_owned())))
    }
}

impl Queued {
    fn reject(self) {
        // The caller may have stopped waiting.
        let _ = self.pending.send(Err(Failure::Rejected));
    }
}

async fn run(network: &Network, node_id: u32, queued: &mut mpsc::UnboundedReceiver<Queued>) -> io::Result<()> {
    let socket = network.connect(&host(node_id), KAFKA_PORT).await?;
    let ((input, output), (written, in_flight)) = (tokio::io::split(socket), mpsc::unbounded_channel());
    tokio::select! {
        biased;
        ended = read_responses(input, in_flight) => ended,
        ended = write_requests(output, queued, written) => ended,
    }
}

async fn write_requests(
    mut output: WriteHalf<Socket>,
    queued: &mut mpsc::UnboundedReceiver<Queued>,
    written: mpsc::UnboundedSender<Pending>,
) -> io::Result<()> {
    while let Some(Queued { frame, pending }) = queued.recv().await {
        written.send(pending).expect("the reader lives as long as the writer");
        output.write_all(&frame).await?;
    }
    Ok(())
}

async fn read_responses(
    mut input: ReadHalf<Socket>,
    mut in_flight: mpsc::UnboundedReceiver<Pending>,
) -> io::Result<()> {
    for correlation_id in 0.. {
        let mut frame = vec![0; input.read_u32().await? as usize];
        input.read_exact(&mut frame).await?;
        let pending = in_flight.try_recv().expect("each response has a request");
        assert_eq!((&frame[..]).get_i32(), correlation_id, "responses must be in request order");
        // The caller may have stopped waiting.
        let _ = pending.send(Ok(frame.into()));
    }
    Ok(())
}

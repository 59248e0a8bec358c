//! The remoting front ends on the simulated network, and their client.

use std::sync::Arc;

use duolog_frontend::config::ListenerConfig;
use duolog_frontend::listener::Port;
use duolog_net::Socket;
use duolog_rocketmq::testing::{Frame, SUCCESS};
use duolog_rocketmq::{RemotingConfig, RemotingServer};
use duolog_simulator::network;
use duolog_test_broker::DATA_GROUP;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use super::Node;

/// A classic client's connection to `broker-1` at the first of the nodes.
pub struct Classic(Socket);

impl Classic {
    /// Starts the remoting front ends.
    pub async fn start(nodes: &[Node]) -> Self {
        let mut ports = Vec::new();
        for node in nodes {
            let socket = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
            ports.push(socket.local_addr().unwrap().port());
            let config = Arc::new(ListenerConfig { broker_group: DATA_GROUP, ..ListenerConfig::default() });
            let server = RemotingServer::new(node.broker.broker.clone(), RemotingConfig::default());
            tokio::spawn(async move {
                let (_sender, added) = mpsc::channel(1);
                server.serve(vec![Port { socket, config }], added, Box::pin(std::future::pending())).await;
            });
        }
        Self(network().connect("127.0.0.1", ports[0]).await.unwrap())
    }

    /// Writes requests without waiting for their responses.
    pub async fn write(&mut self, requests: &[Frame]) {
        let bytes: Vec<u8> = requests.iter().flat_map(Frame::encode).collect();
        self.0.write_all(&bytes).await.unwrap();
    }

    pub async fn read(&mut self) -> Frame {
        let mut frame = vec![0_u8; self.0.read_u32().await.unwrap() as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        Frame::decode(frame.into())
    }

    pub async fn call(&mut self, request: Frame) -> Frame {
        self.write(std::slice::from_ref(&request)).await;
        let response = self.read().await;
        assert_eq!(response.code, SUCCESS, "{request:?}: {response:?}");
        response
    }

    pub async fn send(&mut self, queue: u32, body: &str, property: &str, value: &str) -> Frame {
        self.call(Frame::send("t", body).with("e", queue).with("i", format!("{property}\u{1}{value}\u{2}"))).await
    }

    /// Sends a lock or an unlock request for both queues.
    pub async fn change_locks(&mut self, request_code: i32, client: &str) -> Frame {
        let queues = [0, 1].map(|id| json!({ "topic": "t", "brokerName": "broker-1", "queueId": id }));
        let body = json!({ "consumerGroup": "g", "clientId": client, "mqSet": queues });
        self.call(Frame { body: body.to_string().into(), ..Frame::new(request_code, &[]) }).await
    }

    pub async fn lock(&mut self, client: &str) -> usize {
        self.change_locks(41, client).await.json()["lockOKMQSet"].as_array().unwrap().len()
    }
}

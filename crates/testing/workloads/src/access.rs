//! How clients connect and identify themselves: the network, TLS and request signatures.

use std::io;

use duolog_net::{Network, Socket};
use duolog_rocketmq::testing::Frame;
use duolog_security::tls::{ClientStream, Connector};
use jiff::Timestamp;
use ring::hmac;
use tokio_util::either::Either;
use tonic::metadata::MetadataMap;

/// TLS buffers writes until they are flushed.
pub type Stream = Either<Socket, Box<ClientStream<Socket>>>;

/// The default is plaintext TCP without signatures.
#[derive(Clone, Default)]
pub struct Access {
    pub network: Network,
    /// It offers HTTP/2.
    pub grpc_tls: Option<Connector>,
    pub remoting_tls: Option<Connector>,
    pub signer: Option<Signer>,
}

/// A user and its signing secret.
#[derive(Clone)]
pub struct Signer {
    pub user: String,
    pub secret: String,
}

impl Access {
    /// Connects to `HOST:PORT`. The handshake has no timeout.
    pub(crate) async fn connect(&self, address: &str, tls: Option<&Connector>) -> io::Result<Stream> {
        let (host, port) = split(address);
        let socket = self.network.connect(host, port).await?;
        Ok(match tls {
            Some(tls) => Either::Right(Box::new(tls.connect(host, socket).await?)),
            None => Either::Left(socket),
        })
    }

    pub(crate) fn sign_grpc(&self, metadata: &mut MetadataMap) {
        let Some(Signer { user, secret }) = &self.signer else { return };
        let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let signature = hex::encode(hmac::sign(&key, now.as_bytes()));
        let text = format!("MQv2-HMAC-SHA1 Credential={user}, SignedHeaders=x-mq-date-time, Signature={signature}");
        metadata.insert("authorization", text.parse().expect("a user's name has no control characters"));
        metadata.insert("x-mq-date-time", now.parse().expect("a time is plain text"));
    }

    /// Signs and encodes a remoting request.
    pub(crate) fn encode(&self, request: &Frame) -> Vec<u8> {
        match &self.signer {
            Some(Signer { user, secret }) => request.clone().signed(user, secret).encode(),
            None => request.encode(),
        }
    }
}

/// The host and the port of an address. An IPv6 host loses its brackets.
pub fn split(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').expect("an address has a port");
    (host.trim_matches(['[', ']']), port.parse().expect("a port is a number"))
}

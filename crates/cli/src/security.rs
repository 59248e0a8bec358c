//! The TLS files and the credentials of a command.

use std::io;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use duolog_security::sasl::Mechanism;
use duolog_security::tls::{CertificateFiles, ClientFiles, ClientStream, Connector, NODE_NAME};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use crate::client::Address;

const HEADING: &str = "Security";

/// TLS options.
#[derive(Debug, Clone, Args)]
pub(crate) struct TlsArgs {
    /// Connect with TLS. The other --tls options imply it.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_TLS", value_parser = clap::builder::BoolishValueParser::new())]
    tls: bool,
    /// PEM file with the CAs to trust. Default: those of the operating system.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// PEM file with a user certificate or a node certificate. `duolog cluster` needs one.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file with the key of that certificate.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The cluster's tls.node_name. A --tls-cert with this name is a node certificate.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_TLS_NODE_NAME", value_name = "NAME", default_value = NODE_NAME)]
    tls_node_name: String,
}

impl TlsArgs {
    /// `None` without TLS. Only the gRPC port uses HTTP/2 and recognizes nodes.
    pub(crate) fn connector(&self, is_grpc: bool) -> anyhow::Result<Option<Connector>> {
        let certificate =
            self.tls_cert.clone().zip(self.tls_key.clone()).map(|(chain, key)| CertificateFiles { chain, key });
        let is_on = self.tls || self.tls_ca.is_some() || certificate.is_some();
        let files = ClientFiles {
            ca: self.tls_ca.clone(),
            certificate,
            node_name: is_grpc.then(|| self.tls_node_name.clone()),
        };
        Ok(is_on.then(|| Connector::for_client(&files, is_grpc)).transpose()?)
    }
}

/// TLS and login options.
#[derive(Debug, Clone, Args)]
pub(crate) struct SecurityArgs {
    #[command(flatten)]
    tls: TlsArgs,
    /// The user to log in as.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_USERNAME", value_name = "NAME")]
    username: Option<String>,
    /// Its password. Prefer the variable: other users of this machine can see the arguments of a command.
    #[arg(
        long, help_heading = HEADING,
        env = "DUOLOG_CLIENT_PASSWORD",
        value_name = "TEXT",
        hide_env_values = true,
        allow_hyphen_values = true
    )]
    password: Option<String>,
    /// On the Kafka port: SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN.
    #[arg(long, help_heading = HEADING, env = "DUOLOG_CLIENT_SASL_MECHANISM", value_name = "NAME", default_value = "SCRAM-SHA-256")]
    sasl_mechanism: Mechanism,
}

impl SecurityArgs {
    /// Reads the TLS files.
    pub(crate) fn load(&self) -> anyhow::Result<Security> {
        let login = self.username.clone().map(|user| {
            let password =
                self.password.clone().context("--username: expected --password or DUOLOG_CLIENT_PASSWORD as well")?;
            anyhow::Ok(Login { user, password, mechanism: self.sasl_mechanism })
        });
        Ok(Security { tls: self.tls.connector(false)?, login: login.transpose()? })
    }
}

/// How a command connects to the Kafka and HTTP ports. The default is plaintext without a login.
#[derive(Debug, Default)]
pub(crate) struct Security {
    tls: Option<Connector>,
    pub(crate) login: Option<Login>,
}

/// A user and its password.
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) mechanism: Mechanism,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({:?})", self.user)
    }
}

/// A plaintext or TLS stream. TLS buffers writes until they are flushed.
pub(crate) type Stream = Either<TcpStream, Box<ClientStream<TcpStream>>>;

impl Security {
    /// Connects, without a timeout. An error of the kind `InvalidData` is a failed TLS handshake, which a retry cannot fix.
    pub(crate) async fn connect(&self, address: &Address) -> io::Result<Stream> {
        let tcp = TcpStream::connect((address.host.as_str(), address.port)).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Either::Left(tcp)) };
        let stream = tls.connect(&address.host, tcp).await.map_err(|error| {
            let hint = if error.to_string().contains("certificate") {
                "check --tls-ca and the host name"
            } else {
                "does the port use TLS?"
            };
            io::Error::new(error.kind(), format!("the TLS handshake failed ({error}); {hint}"))
        })?;
        Ok(Either::Right(Box::new(stream)))
    }

    /// What may be wrong if a node closes a new connection.
    pub(crate) fn closed_hint(&self) -> &'static str {
        match self.tls {
            None => "if the port requires TLS, set --tls-ca",
            Some(_) => "if the port requires a certificate, set --tls-cert and --tls-key",
        }
    }
}

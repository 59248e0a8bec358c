//! A running cluster that the runner did not start: its listeners, the credentials for them, and its admin API.

use std::time::Duration;

use anyhow::{Context, Result};
use duolog_admin_api::{AlterConfigs, Cluster};
use duolog_cli::Remote;
use duolog_kafka_client::Address;
use duolog_security::tls::Connector;
use duolog_workloads::{Access, Node, Signer, check_access};
use serde::de::DeserializeOwned;

use super::Bootstrap;
use super::bootstrap::has_both_families;
use super::wire::Link;

pub(crate) const LIMIT: Duration = Duration::from_secs(15);

/// All its methods block.
pub struct Deployment {
    pub bootstrap: Bootstrap,
    /// Replaces the remoting addresses of the nodes, for example with that of a load balancer.
    pub name_server: Option<Address>,
    remote: Remote,
}

impl Deployment {
    /// Finds the cluster as a `duolog` command does with `-b` and `--profile`, and tries the Kafka login.
    pub fn connect(address: Option<&str>, profile: Option<&str>) -> Result<Self> {
        let remote = block_on(Remote::discover(address, profile))?;
        let has_token = remote.security.login.as_ref().is_some_and(|login| login.user().is_none());
        anyhow::ensure!(!has_token, "the chaos clients cannot log in with a token: use a password or a certificate");
        let servers: Vec<String> = remote.kafka.iter().map(ToString::to_string).collect();
        let mut bootstrap = Bootstrap {
            security: remote.security.clone(),
            tls_files: remote.tls_files.clone(),
            prefers_ipv4: servers.iter().all(has_both_families),
            ..Bootstrap::from(servers.join(","))
        };
        // librdkafka fails if it has a login for a listener without SASL.
        if !Link::open_any(&bootstrap, LIMIT)?.connection.is_logged_in() {
            bootstrap.security.login = None;
        }
        Ok(Self { bootstrap, name_server: None, remote })
    }

    /// Apache Kafka has none.
    pub fn has_admin_api(&self) -> bool {
        self.remote.has_admin_api()
    }

    /// Asks any node, each for up to `limit`. The path is relative to `/api/v1`.
    pub fn get<T: DeserializeOwned>(&self, path: &str, limit: Duration) -> Result<T> {
        block_on(self.remote.get(path, limit))
    }

    /// Sets configs of the form `KEY=VALUE`.
    pub fn alter_group(&self, group: &str, configs: &[impl AsRef<str>]) -> Result<()> {
        let pairs = configs.iter().map(|config| config.as_ref().split_once('=').expect("a config has a value"));
        let set = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let change = AlterConfigs { set, ..AlterConfigs::default() };
        block_on(self.remote.alter_group(group, &change))
            .with_context(|| format!("cannot set the configs of group {group}"))
    }

    /// Checks that RocketMQ clients can use every node.
    pub fn check_rocketmq(&self) -> Result<()> {
        let access = self.rocketmq_access()?;
        self.rocketmq_nodes()?.iter().try_for_each(|node| block_on(check_access(&access, node)))
    }

    pub(crate) fn rocketmq_access(&self) -> Result<Access> {
        let Remote { security, tls_files, signing_secret, .. } = &self.remote;
        let user = security.login.as_ref().and_then(|login| login.user()).map(str::to_owned);
        Ok(Access {
            grpc_tls: tls_files.as_ref().map(|files| Connector::for_client(files, true)).transpose()?,
            remoting_tls: security.tls.clone(),
            signer: user.zip(signing_secret.clone()).map(|(user, secret)| Signer { user, secret }),
            ..Access::default()
        })
    }

    pub(crate) fn rocketmq_nodes(&self) -> Result<Vec<Node>> {
        let nodes = self.get::<Cluster>("/cluster", LIMIT)?.nodes.into_iter().map(|node| {
            let id = node.id;
            let remoting = self.name_server.as_ref().map(ToString::to_string).or(node.remoting_address);
            let both = node.rocketmq_address.zip(remoting).map(|(grpc, remoting)| Node { grpc, remoting });
            both.with_context(|| format!("node {id} does not advertise both RocketMQ listeners"))
        });
        nodes.collect()
    }
}

pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

//! A cluster for a program with clients of its own. It is found by the same rules as for a command.

use std::time::Duration;

use clap::Parser;
use duolog_admin_api::{AlterConfigs, Configs, PREFIX, segment};
use duolog_kafka_client::{Address, Security};
use duolog_security::tls::ClientFiles;
use futures_util::future::select_ok;
use serde::de::DeserializeOwned;

use super::{Cluster, ConnectionArgs, Retry, api};

/// If a node has not responded within this time, the next one is asked as well.
const STAGGER: Duration = Duration::from_millis(300);

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The addresses of a cluster, the credentials for it, and its admin API.
pub struct Remote {
    cluster: Cluster,
    pub kafka: Vec<Address>,
    pub security: Security,
    /// `None` without TLS.
    pub tls_files: Option<ClientFiles>,
    pub signing_secret: Option<String>,
}

impl Remote {
    /// The arguments stand for `-b` and `--profile`. The environment applies too.
    ///
    /// # Errors
    /// A setting is unusable, no node responds, or the login fails.
    pub async fn discover(address: Option<&str>, profile: Option<&str>) -> anyhow::Result<Self> {
        let words = [
            Some("duolog".to_owned()),
            address.map(|address| format!("--bootstrap-server={address}")),
            profile.map(|profile| format!("--profile={profile}")),
        ];
        let cluster = Arguments::try_parse_from(words.into_iter().flatten())?.connection.connect().await?;
        let from_environment = std::env::var("DUOLOG_CLIENT_SIGNING_SECRET").ok();
        Ok(Self {
            kafka: cluster.nodes.kafka.clone(),
            security: cluster.security.clone(),
            tls_files: cluster.settings.tls_files()?,
            signing_secret: from_environment.or_else(|| cluster.settings.signing_secret.clone()),
            cluster,
        })
    }

    /// Apache Kafka has none.
    pub fn has_admin_api(&self) -> bool {
        !self.cluster.nodes.http.is_empty()
    }

    /// Returns the first successful response of any node. The path is relative to `/api/v1`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, limit: Duration) -> anyhow::Result<T> {
        let client = &self.cluster.api()?.with(limit, Retry::Never);
        let path = &format!("{PREFIX}{path}");
        let attempts = (0_u32..).zip(&self.cluster.nodes.http).map(|(turn, address)| {
            Box::pin(async move {
                tokio::time::sleep(STAGGER * turn).await;
                client.get_text_at(address, path).await
            })
        });
        let (body, _) = select_ok(attempts).await?;
        Ok(api::parse(path, &body)?)
    }

    /// Changes the configs of a consumer group.
    pub async fn alter_group(&self, group: &str, change: &AlterConfigs) -> anyhow::Result<()> {
        let path = format!("/groups/{}/configs", segment(group));
        self.cluster.api()?.patch::<Configs>(&path, change).await?;
        Ok(())
    }
}

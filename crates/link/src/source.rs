//! The source of a link: a client with the link's credentials, and the link's patterns.

use std::sync::Arc;
use std::time::Duration;

use duolog_kafka_client::{Address, Client, ClusterInfo, DescribedConfigs, IsolationLevel, Login, Security, TopicInfo};
use duolog_leader::pattern::Pattern;
use duolog_net::Network;
use duolog_security::secrets::SecretsKey;
use duolog_security::tls::Connector;
use duolog_security::token_source::TokenSource;
use duolog_types::link::Link;
use duolog_types::{EncryptedSecret, limits};
use serde::de::DeserializeOwned;

use crate::error::LinkError;

/// The timeout of an operation with its retries. One attempt has a third of it.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Source {
    pub(crate) link: Arc<Link>,
    /// It reads committed records.
    pub(crate) client: Client,
    topics: Selection,
    groups: Selection,
    skip_deleted: Selection,
}

struct Selection {
    included: Pattern,
    excluded: Pattern,
}

impl Selection {
    fn new(included: &str, excluded: &str) -> Result<Self, LinkError> {
        let parse = |pattern: &str| {
            Pattern::new(pattern).ok_or_else(|| {
                LinkError::Invalid(format!(
                    "invalid pattern {pattern:?}: expected a regular expression, such as orders.*"
                ))
            })
        };
        Ok(Self { included: parse(included)?, excluded: parse(excluded)? })
    }

    fn contains(&self, name: &str) -> bool {
        !name.is_empty() && self.included.is_match(name) && !self.excluded.is_match(name)
    }
}

impl Source {
    /// Validates the link's settings, without contact to the source.
    pub(crate) fn new(link: Arc<Link>, key: Option<&SecretsKey>, network: Network) -> Result<Self, LinkError> {
        let parse = |address: &String| address.parse().map_err(|error| LinkError::Invalid(format!("source: {error}")));
        let bootstrap = link.bootstrap.iter().map(parse).collect::<Result<Vec<Address>, _>>()?;
        if bootstrap.is_empty() {
            return Err(LinkError::Invalid("a link needs a source: give at least one address as HOST:PORT".to_owned()));
        }
        let client = Client::new(bootstrap, security(&link, key)?, TIMEOUT)
            .with_isolation_level(IsolationLevel::ReadCommitted)
            .with_network(network)
            .with_option_prefix("--source-")
            .with_client_id("duolog-link");
        Ok(Self {
            client,
            topics: Selection::new(&link.topics, &link.exclude_topics)?,
            groups: Selection::new(&link.groups, &link.exclude_groups)?,
            skip_deleted: Selection::new(&link.skip_deleted, "")?,
            link,
        })
    }

    /// The metadata of some topics, or of all.
    ///
    /// # Errors
    /// `Conflict` if another cluster has responded; `Source`.
    pub(crate) async fn cluster(&self, topics: Option<&[String]>) -> Result<ClusterInfo, LinkError> {
        let cluster = self.client.cluster(topics).await?;
        let Link { name, source_cluster_id: expected, .. } = &*self.link;
        if !expected.is_empty() && cluster.id != *expected {
            self.client.forget_nodes();
            return Err(LinkError::Conflict(format!(
                "the source's address leads to cluster {}, expected cluster {expected}: correct it with `duolog link alter {name} \
                 --source`, or create another link",
                cluster.id
            )));
        }
        Ok(cluster)
    }

    pub(crate) fn selects_topic(&self, topic: &TopicInfo) -> bool {
        !topic.is_internal && self.selects_name(&topic.name)
    }

    /// As [`Self::selects_topic`], without the topic's metadata.
    pub(crate) fn selects_name(&self, topic: &str) -> bool {
        !limits::RESERVED_TOPIC_NAMES.contains(&topic) && self.topics.contains(topic)
    }

    pub(crate) fn selects_group(&self, group: &str) -> bool {
        self.groups.contains(group)
    }

    /// See [`Link::skip_deleted`].
    pub(crate) fn skips_deleted(&self, topic: &str) -> bool {
        self.skip_deleted.contains(topic)
    }
}

/// The value of a key that only Duolog describes; `None` if the source lacks the key, or has another format.
pub(crate) fn duolog_value<T: DeserializeOwned>(configs: &DescribedConfigs, key: &str) -> Option<T> {
    serde_json::from_str(&configs.get(key)?.value).ok()
}

/// The owner for which a link's credentials are encrypted.
pub(crate) fn secret_owner(link: &str) -> String {
    format!("link\0{link}")
}

fn security(link: &Link, key: Option<&SecretsKey>) -> Result<Security, LinkError> {
    let decrypt = |secret: &EncryptedSecret| {
        key.and_then(|key| key.decrypt_text(&secret_owner(&link.name), secret)).ok_or_else(|| {
            LinkError::Conflict(format!(
                "a node cannot decrypt the credentials of link {}: give all nodes the auth.secrets_key that encrypted them, or \
                 set them again with `duolog link alter`",
                link.name
            ))
        })
    };
    let mut security = Security::default();
    if let Some(tls) = &link.tls {
        let private_key = tls.certificate.as_ref().map(|(_, key)| decrypt(key)).transpose()?;
        let certificate = tls.certificate.as_ref().map(|(chain, _)| chain.as_str()).zip(private_key.as_deref());
        let connector = Connector::from_pem(tls.ca.as_deref(), certificate);
        security.tls = Some(connector.map_err(|error| LinkError::Invalid(format!("source: {error}")))?);
    }
    if let Some(login) = &link.login {
        let (user, password) = (login.user.clone(), decrypt(&login.password)?);
        security.login = Some(match &login.token_endpoint {
            Some(url) => {
                let tokens = TokenSource::endpoint(url, user, password, login.scope.clone());
                Login::Token(Arc::new(tokens.map_err(|error| LinkError::Invalid(error.to_string()))?))
            }
            None => Login::Password { user, password, mechanism: login.mechanism.parse().map_err(LinkError::Invalid)? },
        });
    }
    Ok(security)
}

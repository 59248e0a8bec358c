//! Changes the settings of a link. Pausing is such a change.

use std::ops::RangeInclusive;
use std::sync::Arc;

use duolog_admin_api::{AlterLink, LinkSource, LinkSourceLogin, LinkSourceTls, LinkView};
use duolog_security::sasl::Mechanism;
use duolog_types::EncryptedSecret;
use duolog_types::link::{Link, LinkLogin, LinkTls};
use futures_util::future::BoxFuture;

use super::status::view;
use crate::error::LinkError;
use crate::links::Links;
use crate::source::{Source, secret_owner};

const SYNC_INTERVAL_MS: RangeInclusive<u64> = 100..=3_600_000;

impl Links {
    /// Changes a link. A new source is tried first, and must be the same cluster.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`; `Source` for a wrong address or login; `Conflict` for another cluster.
    pub fn alter(&self, name: String, settings: AlterLink) -> BoxFuture<'_, Result<LinkView, LinkError>> {
        Box::pin(async move {
            self.catch_up().await?;
            let has_source = settings.source.is_some();
            let link = self.altered(Link::clone(&*self.find(&name)?), settings)?;
            let source = self.connect(Arc::new(link.clone()))?;
            if has_source {
                check_connection(&source).await?;
            }
            self.broker.mirrors().put_link(link).await?;
            Ok(view(&source.link))
        })
    }

    /// A link with other settings. [`Source::new`] validates its addresses, patterns and certificates.
    pub(super) fn altered(&self, mut link: Link, settings: AlterLink) -> Result<Link, LinkError> {
        if let Some(LinkSource { bootstrap, tls, login }) = settings.source {
            link.bootstrap = bootstrap;
            link.tls = tls.map(|tls| self.stored_tls(&link, tls)).transpose()?;
            link.login = login.map(|login| self.stored_login(&link, login)).transpose()?;
        }
        if let Some(found) = settings.sync_interval_ms.filter(|interval| !SYNC_INTERVAL_MS.contains(interval)) {
            return Err(LinkError::Invalid(format!("sync interval of {found} ms: expected 100 ms to one hour")));
        }
        Ok(Link {
            topics: settings.topics.unwrap_or(link.topics),
            exclude_topics: settings.exclude_topics.unwrap_or(link.exclude_topics),
            groups: settings.groups.unwrap_or(link.groups),
            exclude_groups: settings.exclude_groups.unwrap_or(link.exclude_groups),
            skip_deleted: settings.skip_deleted.unwrap_or(link.skip_deleted),
            copies_acls: settings.acls.unwrap_or(link.copies_acls),
            copies_group_acls: settings.group_acls.unwrap_or(link.copies_group_acls),
            throttle_bytes_per_second: settings.throttle_bytes_per_second.unwrap_or(link.throttle_bytes_per_second),
            sync_interval_ms: settings.sync_interval_ms.unwrap_or(link.sync_interval_ms),
            is_paused: settings.paused.unwrap_or(link.is_paused),
            ..link
        })
    }

    fn stored_tls(&self, link: &Link, tls: LinkSourceTls) -> Result<LinkTls, LinkError> {
        let invalid = |reason: &str| Err(LinkError::Invalid(reason.to_owned()));
        if tls.ca.iter().chain(&tls.certificate).any(|text| text.contains("PRIVATE KEY")) {
            return invalid(
                "a certificate for the source contains a private key, which would be stored unencrypted: give the key separately",
            );
        }
        let certificate = match (tls.certificate, tls.private_key) {
            (Some(chain), Some(key)) => Some((chain, self.encrypt(link, &key.0)?)),
            (None, None) => None,
            _ => return invalid("a client certificate for the source needs its private key: give both"),
        };
        Ok(LinkTls { ca: tls.ca, certificate })
    }

    fn stored_login(&self, link: &Link, login: LinkSourceLogin) -> Result<LinkLogin, LinkError> {
        let LinkSourceLogin { mechanism, token_endpoint, scope, username, password, allow_cleartext } = login;
        let mechanism: Mechanism = mechanism.parse().map_err(LinkError::Invalid)?;
        let invalid = |reason: &str| Err(LinkError::Invalid(reason.to_owned()));
        if (mechanism == Mechanism::OAuthBearer) != token_endpoint.is_some() {
            return invalid("OAUTHBEARER needs --source-oauth-token-endpoint, and no other mechanism takes it");
        }
        match mechanism {
            _ if link.tls.is_some() || allow_cleartext => {}
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
            Mechanism::Plain => {
                return invalid(
                    "PLAIN would send the password unencrypted: set --source-tls, use SCRAM, or set \
                     --source-allow-cleartext-password on a trusted network",
                );
            }
            Mechanism::OAuthBearer => {
                return invalid(
                    "OAUTHBEARER would send the token unencrypted: set --source-tls, or --source-allow-cleartext-password on a trusted network",
                );
            }
        }
        let password = self.encrypt(link, password.reveal())?;
        Ok(LinkLogin { mechanism: mechanism.to_string(), user: username, password, token_endpoint, scope })
    }

    fn encrypt(&self, link: &Link, text: &str) -> Result<EncryptedSecret, LinkError> {
        let reason = "the credentials of a link are stored encrypted, and this node has no key: set the same auth.secrets_key on all nodes";
        let key = self.broker.settings().secrets_key.as_ref().ok_or_else(|| LinkError::Invalid(reason.to_owned()))?;
        Ok(key.encrypt_text(&secret_owner(&link.name), text))
    }
}

/// Connects to a source, and returns its cluster id.
pub(super) async fn check_connection(source: &Source) -> Result<String, LinkError> {
    match source.cluster(Some(&[])).await {
        Err(LinkError::Source(reason)) => Err(LinkError::Source(format!(
            "{}. The nodes of this cluster connect to the source's Kafka port: check --source, and the --source-… options \
             for TLS and the login",
            reason.trim_end_matches('?')
        ))),
        result => result.map(|cluster| cluster.id),
    }
}

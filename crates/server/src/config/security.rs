//! The `[tls]` and `[auth]` tables.

use std::path::PathBuf;

use duolog_security::tls::{CertificateFiles, NODE_NAME, NodeFiles};
use duolog_types::{Secret, check_user_name};
use schemars::JsonSchema;
use serde::Deserialize;

/// TLS on every port.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// PEM file with the node certificate, followed by any intermediate certificates. Setting it makes every port in
    /// `[listen]` require TLS, and nodes authenticate each other. All TLS files are reloaded when they change.
    pub certificate_path: Option<PathBuf>,
    /// PEM file with the private key of the node certificate.
    pub key_path: Option<PathBuf>,
    /// PEM file with the CAs that sign node certificates.
    pub ca_path: Option<PathBuf>,
    /// PEM file with the CAs that sign user certificates. If unset, `tls.ca_path` is used.
    pub client_ca_path: Option<PathBuf>,
    /// A DNS name that every node certificate has among its alternative names, and no other certificate of the CA. Its
    /// holders have every permission. Must be the same on every node.
    pub node_name: String,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            certificate_path: None,
            key_path: None,
            ca_path: None,
            client_ca_path: None,
            node_name: NODE_NAME.to_owned(),
        }
    }
}

impl Tls {
    /// `None` if TLS is off.
    pub fn files(&self) -> Option<NodeFiles> {
        let certificate = CertificateFiles { chain: self.certificate_path.clone()?, key: self.key_path.clone()? };
        let ca = self.ca_path.clone()?;
        let client_ca = self.client_ca_path.clone().unwrap_or_else(|| ca.clone());
        Some(NodeFiles { certificate, ca, client_ca, node_name: self.node_name.clone() })
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let paths = [&self.certificate_path, &self.key_path, &self.ca_path, &self.client_ca_path];
        if self.files().is_none() && paths.iter().any(|path| path.is_some()) {
            return Err("[tls]: expected all of tls.certificate_path, tls.key_path and tls.ca_path; `duolog cert` creates the files".to_owned());
        }
        Ok(())
    }
}

/// Authentication and authorization on every port.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Auth {
    /// Whether clients must authenticate: with SASL on the Kafka port, a signature on the RocketMQ port, and an
    /// `Authorization` header on the HTTP port. Should be the same on every node.
    pub authentication_enabled: bool,
    /// Whether ACLs are enforced, on every port. What no ACL allows is denied. If false, every user has all permissions.
    /// Requires `auth.authentication_enabled`.
    pub authorization_enabled: bool,
    /// Name of a super user that is created when the cluster has no users (RocketMQ's `initAuthenticationUser`).
    pub init_user: Option<String>,
    /// Secret of `auth.init_user`, used only to create that user. Prefer the environment variable to the file.
    #[schemars(with = "Option<String>", extend("writeOnly" = true))]
    pub init_user_secret: Option<Secret>,
    /// Maximum difference between a RocketMQ client's signed timestamp and this node's clock, in milliseconds. 0
    /// disables the check.
    pub signature_max_age_ms: u64,
    /// Whether to accept a signed timestamp that is valid in any time zone. RocketMQ's Java and Python clients sign
    /// their local time as if it were UTC. If false, their machines must run in UTC, and a captured signature expires
    /// after `auth.signature_max_age_ms`.
    pub signature_any_time_zone: bool,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            authentication_enabled: false,
            authorization_enabled: false,
            init_user: None,
            init_user_secret: None,
            signature_max_age_ms: 900_000,
            signature_any_time_zone: true,
        }
    }
}

impl Auth {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.authorization_enabled && !self.authentication_enabled {
            return Err("auth.authorization_enabled = true: expected auth.authentication_enabled = true, because ACLs apply to users".to_owned());
        }
        match (&self.init_user, &self.init_user_secret) {
            (Some(name), Some(secret)) => check_user_name(name)
                .map_err(|error| format!("auth.init_user: {error}"))
                .and_then(|()| secret.check().map_err(|error| format!("auth.init_user_secret: {error}"))),
            (None, None) => Ok(()),
            (Some(name), None) => Err(format!("auth.init_user = {name:?}: expected auth.init_user_secret as well")),
            (None, Some(_)) => Err("auth.init_user_secret: expected auth.init_user as well".to_owned()),
        }
    }
}

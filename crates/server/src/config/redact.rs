//! The config without its secrets, for bug reports and the admin API.

use super::NodeConfig;
use super::keys::{KEYS, Kind};
use super::load::HIDDEN;

impl NodeConfig {
    /// The effective config as TOML. Every secret key that is set has the value `(hidden)`.
    ///
    /// # Errors
    /// A value has no TOML form.
    pub fn redacted(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(&self.redacted_value()?)
    }

    pub(super) fn redacted_value(&self) -> Result<toml::Value, toml::ser::Error> {
        let mut root = toml::Value::try_from(self)?;
        for key in KEYS.iter().filter(|key| key.kind == Kind::Secret) {
            hide(&mut root, &key.name.split('.').collect::<Vec<_>>());
        }
        if self.auth.oauth_jwks_url.as_ref().is_some_and(|url| may_hold_credentials(url)) {
            hide(&mut root, &["auth", "oauth_jwks_url"]);
        }
        if self.schema_registry.url.as_ref().is_some_and(|url| may_hold_credentials(url)) {
            hide(&mut root, &["schema_registry", "url"]);
        }
        for (key, value) in &self.bucket.options.0 {
            if !duolog_bucket::is_public_option(key, value) {
                hide(&mut root, &["bucket", "options", key]);
            }
        }
        Ok(root)
    }

    /// Redacts a log line. No secret key is ever logged, but an error might quote the URL of the JWKS.
    pub fn redact_line(&self, line: String) -> String {
        match &self.auth.oauth_jwks_url {
            Some(url) if may_hold_credentials(url) => line.replace(url.as_str(), HIDDEN),
            _ => line,
        }
    }
}

/// Whether a URL has user information or a query.
fn may_hold_credentials(url: &str) -> bool {
    url.contains(['@', '?'])
}

fn hide(value: &mut toml::Value, path: &[&str]) {
    match (value, path) {
        (value, []) => *value = HIDDEN.into(),
        (toml::Value::Array(entries), _) => entries.iter_mut().for_each(|entry| hide(entry, path)),
        (value, [name, rest @ ..]) => {
            if let Some(inner) = value.get_mut(*name) {
                hide(inner, rest);
            }
        }
    }
}

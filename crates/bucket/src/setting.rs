//! The URL, options and environment variables that select a bucket, and which of them are secret.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use duolog_checksum::crc32c;

use crate::error::{BucketError, ErrorKind};

/// Each cloud's scheme, and the prefix of its environment variables.
const CLOUDS: [(&str, &str); 3] = [("s3", "AWS_"), ("gs", "GOOGLE_"), ("az", "AZURE_")];
/// The endings of the keys whose values may be shown.
const PUBLIC_KEYS: [&str; 5] = ["region", "endpoint", "endpoint_url", "account_name", "timeout"];
/// A shorter value is no credential, and hiding it would garble the message.
const SECRET_BYTES_MIN: usize = 4;

/// A valid URL with its options. `Debug` shows only the URL.
pub struct Setting {
    pub(crate) scheme: String,
    /// The name of the bucket; empty for a directory.
    pub(crate) name: String,
    /// Empty, or starts with a slash. It is not percent-encoded.
    pub(crate) path: String,
    pub(crate) options: BTreeMap<String, String>,
    /// The cloud's environment variables, with names in lower case.
    variables: BTreeMap<String, String>,
}

/// Whether the value of an option may be shown. Every unknown option counts as a credential.
#[must_use]
pub fn is_public_option(key: &str, value: &str) -> bool {
    matches!(value, "true" | "false")
        || (PUBLIC_KEYS.iter().any(|ending| key.ends_with(ending)) && !value.contains(['@', '?']))
}

impl Setting {
    /// Parses a URL, and reads its cloud's environment variables.
    ///
    /// # Errors
    /// The URL is invalid. The error does not quote it, because it may have a credential.
    pub fn parse(url: &str, options: &BTreeMap<String, String>) -> Result<Self, BucketError> {
        let invalid = |what| Err(BucketError::new(ErrorKind::Denied, format!("invalid bucket.url: {what}")));
        let (scheme, rest) = url.trim_end_matches('/').split_once("://").unwrap_or_default();
        let (name, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let variables = match CLOUDS.iter().find(|(known, _)| *known == scheme) {
            Some(_) if rest.contains(['@', '?', ':']) => {
                return invalid("credentials and the endpoint belong in bucket.options or in the environment");
            }
            Some((_, prefix)) if !name.is_empty() => variables(prefix),
            None if scheme == "file" && name.is_empty() => BTreeMap::new(),
            _ => {
                return invalid(
                    "expected s3://BUCKET, gs://BUCKET or az://CONTAINER, with an optional path, or file:///DIRECTORY",
                );
            }
        };
        Ok(Self { scheme: scheme.into(), name: name.into(), path: path.into(), options: options.clone(), variables })
    }

    /// The directory of a `file://` URL.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        self.name.is_empty().then(|| Path::new(&self.path))
    }

    /// Changes when the URL, an option or a variable changes. It is too short to reveal a credential.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        // ECS gives each start of a container another address for its credentials.
        let stable: Vec<_> = self.values().filter(|(key, _)| !key.starts_with("aws_container_")).collect();
        crc32c(format!("{}{stable:?}", self.url()).as_bytes())
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.name, self.path)
    }

    /// The variables and the options.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&String, &String)> {
        self.variables.iter().chain(&self.options)
    }

    /// Hides the secret values in the text of a library or a server.
    pub(crate) fn redact(&self, text: String) -> String {
        let secrets =
            self.values().filter(|(key, value)| value.len() >= SECRET_BYTES_MIN && !is_public_option(key, value));
        let mut secrets: Vec<&str> = secrets.map(|(_, value)| value.as_str()).collect();
        // One secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets.into_iter().fold(text, |text, secret| text.replace(secret, "(hidden)"))
    }
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url())
    }
}

fn variables(prefix: &str) -> BTreeMap<String, String> {
    let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    all.filter(|(name, _)| name.starts_with(prefix)).map(|(name, value)| (name.to_lowercase(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_url_is_rejected_and_not_quoted() {
        for url in ["hunter2", "file://hunter2", "file:///", "s3:///hunter2", "s3://a:hunter2@b", "az://b?sig=hunter2"]
        {
            assert!(!Setting::parse(url, &BTreeMap::new()).unwrap_err().message.contains("hunter2"), "{url}");
        }
    }

    #[test]
    fn secrets_are_hidden_and_change_the_fingerprint() {
        let with = |secret: &str| {
            let options = [("access_key_id", "hunter"), ("secret_access_key", secret), ("region", "north")];
            Setting::parse("s3://b/p/", &options.map(|(key, value)| (key.to_owned(), value.to_owned())).into()).unwrap()
        };
        let setting = with("hunter2");
        assert_eq!(setting.redact(format!("{setting:?} hunter hunter2 north")), "s3://b/p (hidden) (hidden) north");
        assert_eq!(
            ["hunter2", "hunter3"].map(|other| with(other).fingerprint() == setting.fingerprint()),
            [true, false]
        );
    }
}

//! The table `[bucket]`.

use std::collections::BTreeMap;
use std::fmt;

use duolog_bucket::{Bucket, BucketError, Setting};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The bucket for backups and tiered storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BucketConfig {
    /// The bucket for backups and tiered storage: `s3://BUCKET`, `gs://BUCKET` or `az://CONTAINER`, each with an optional path,
    /// or `file:///DIRECTORY`. All nodes must use the same one, so a directory must be shared. If the URL or the credentials are
    /// new, the node starts only if it can list, write, read and delete there. An empty value means none.
    #[serde(deserialize_with = "none_if_empty")]
    #[schemars(with = "Option<String>")]
    pub url: Option<String>,
    /// A table with the config keys of the crate `object_store`, such as `endpoint`, `region`, `access_key_id` and
    /// `secret_access_key`. They override the cloud's own variables (`AWS_*`, `GOOGLE_*`, `AZURE_*`). The variable has the
    /// form `KEY=VALUE,KEY=VALUE`, and replaces the table.
    #[schemars(with = "BTreeMap<String, String>")]
    pub options: BucketOptions,
    /// Memory for records that consumers read from the bucket, in bytes. If unset, it follows `memory.limit_bytes`.
    pub cache_bytes: Option<usize>,
    /// The rate at which this node uploads backups and tiered records. 0 means no limit.
    pub upload_bytes_per_second: u64,
    /// Milliseconds between two garbage collections, which delete the objects that no topic and no backup needs.
    pub collect_interval_ms: u64,
    /// The cluster id that `duolog backup restore` printed. A node with an empty `data_dir` downloads its replicas of that
    /// cluster, once. An empty value means none.
    #[serde(deserialize_with = "none_if_empty")]
    #[schemars(with = "Option<String>")]
    pub restore: Option<String>,
}

/// Options with credentials among them. `Debug` shows only the keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value")]
pub struct BucketOptions(pub BTreeMap<String, String>);

impl BucketConfig {
    /// Opens the bucket without sending a request; `None` without a URL.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn open(&self) -> Result<Option<Bucket>, BucketError> {
        let bucket = self.url.as_ref().map(|url| Bucket::open(url, &self.options.0)).transpose()?;
        Ok(bucket.map(|bucket| bucket.with_upload_limit(self.upload_bytes_per_second)))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if let Some(url) = &self.url {
            Setting::parse(url, &self.options.0).map_err(|error| error.message)?;
        } else if self.restore.is_some() {
            return Err("bucket.restore is set: expected bucket.url too".to_owned());
        }
        for (key, value) in
            [("cache_bytes", self.cache_bytes.unwrap_or(1) as u64), ("collect_interval_ms", self.collect_interval_ms)]
        {
            if value == 0 {
                return Err(format!("bucket.{key} = 0: expected at least 1"));
            }
        }
        Ok(())
    }
}

impl Default for BucketConfig {
    fn default() -> Self {
        Self {
            url: None,
            options: BucketOptions::default(),
            cache_bytes: None,
            upload_bytes_per_second: 0,
            collect_interval_ms: 900_000,
            restore: None,
        }
    }
}

impl TryFrom<toml::Value> for BucketOptions {
    type Error = &'static str;

    fn try_from(table: toml::Value) -> Result<Self, Self::Error> {
        let table = table.as_table().ok_or("bucket.options: expected a table")?;
        let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Ok(Self(table.iter().map(|(key, value)| (key.to_lowercase(), text(value))).collect()))
    }
}

impl fmt::Debug for BucketOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// A deployment template cannot easily omit a variable.
fn none_if_empty<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    Ok(Some(String::deserialize(value)?).filter(|text| !text.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::super::load::parse;
    use super::super::tests::GOOD;

    #[test]
    fn options_come_from_the_file_or_a_variable_and_are_not_shown() {
        let variable =
            [("DUOLOG_BUCKET_OPTIONS".to_owned(), "token=hunter2==, region=north,s3_express=true".to_owned())];
        let file = format!("{GOOD}[bucket.options]\ntoken = 'hunter2=='\nregion = 'north'\ns3_express = true");
        for loaded in [parse(&file, &[]).unwrap(), parse(GOOD, &variable).unwrap()] {
            assert_eq!(Vec::from_iter(loaded.config.bucket.options.0.values()), ["north", "true", "hunter2=="]);
            let shown = format!("{loaded:?} {}", loaded.config.redacted().unwrap());
            assert!(shown.contains("north") && !shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn an_error_does_not_quote_a_credential() {
        let in_file = [
            "[bucket.options]\ntoken = hunter2",
            "[bucket.options]\ntoken = 'a'\ntoken = 'hunter2'",
            "[bucket]\noptions = { token = 'hunter2', region = north }",
            "[bucket]\noptions = 'token=hunter2'",
            "[bucket]\nurl = 's3://id:hunter2@name'",
        ];
        let in_file = in_file.map(|table| parse(&format!("{GOOD}{table}"), &[]));
        let in_variable =
            ["URL", "OPTIONS"].map(|key| parse(GOOD, &[(format!("DUOLOG_BUCKET_{key}"), "hunter2".into())]));
        for error in in_file.into_iter().chain(in_variable).map(Result::unwrap_err) {
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}

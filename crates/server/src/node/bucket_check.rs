//! The startup check of the bucket. Only a new or changed setting is checked, so that an outage never stops a restart.
//! Nor does it stop an empty node that a running cluster can refill.

use std::path::{Path, PathBuf};

use anyhow::Context;
use duolog_bucket::{Bucket, Setting};
use duolog_node::files;

use crate::config::BucketConfig;

/// Holds the fingerprint of the last setting that passed.
const FILE: &str = "bucket.json";

/// A setting that was accepted, now or at an earlier start.
pub struct Passed {
    path: PathBuf,
    fingerprint: u32,
}

/// Checks the setting unless it has passed before. It creates the directory of a new `file://` URL.
/// `reaches_member` is awaited only if the check fails on an empty node.
pub async fn run(
    bucket: &Bucket,
    config: &BucketConfig,
    data_dir: &Path,
    reaches_member: impl Future<Output = bool>,
) -> anyhow::Result<Passed> {
    let setting = Setting::parse(bucket.url(), &config.options.0)?;
    let passed = Passed { path: data_dir.join(FILE), fingerprint: setting.fingerprint() };
    if !passed.is_recorded()
        && let Err(error) = check(bucket, &setting).await
    {
        if data_dir.join("node.json").exists() || !reaches_member.await {
            return Err(error);
        }
        tracing::warn!("this empty node joins its cluster without a working bucket: {error:#}");
    }
    Ok(passed)
}

async fn check(bucket: &Bucket, setting: &Setting) -> anyhow::Result<()> {
    if let Some(dir) = setting.directory() {
        super::directories::create(dir, "bucket.url")?;
    }
    bucket.check().await.context("the new setting of the bucket does not work")
}

impl Passed {
    /// The caller must hold the lock of the data directory.
    pub fn record(&self) {
        if !self.is_recorded()
            && let Err(error) = files::write_json(&self.path, &self.fingerprint)
        {
            tracing::warn!(%error, "cannot write {}, so the next start checks the bucket again", self.path.display());
        }
    }

    fn is_recorded(&self) -> bool {
        files::read_json::<u32>(&self.path).is_ok_and(|recorded| recorded == Some(self.fingerprint))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn only_a_changed_setting_needs_a_working_bucket() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("bucket");
        let mut config = BucketConfig::default();
        let bucket = Bucket::directory(&dir).unwrap();
        run(&bucket, &config, root.path(), ready(false)).await.unwrap().record();
        fs::remove_dir(dir.join("checks")).unwrap();
        fs::write(dir.join("checks"), "").unwrap();
        run(&bucket, &config, root.path(), ready(false)).await.unwrap();
        config.options.0.insert("token".to_owned(), "another".to_owned());
        let error = format!("{:#}", run(&bucket, &config, root.path(), ready(false)).await.err().unwrap());
        assert!(error.contains(bucket.url()), "{error}");
        run(&bucket, &config, root.path(), ready(true)).await.unwrap();
        fs::write(root.path().join("node.json"), "").unwrap();
        assert!(run(&bucket, &config, root.path(), ready(true)).await.is_err());
    }
}

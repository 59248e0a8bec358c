//! The built-in profile of the cluster that `duolog dev` runs. Its default ports may belong to another cluster.

use std::path::PathBuf;

use anyhow::Context;
use duolog_local_cluster::control::{self, Request};
use duolog_local_cluster::{SecurityFiles, user_dir};

use super::{Discovered, Profile, Settings};

/// The name of the profile. A saved profile of this name takes precedence.
pub(super) const NAME: &str = "duolog-dev";

/// The directory of `duolog dev` without `--data-dir`.
pub(crate) fn default_dir() -> anyhow::Result<PathBuf> {
    Ok(user_dir("XDG_DATA_HOME", ".local/share")?.join("dev"))
}

/// Asks the cluster's supervisor for the addresses. Blocks.
pub(super) fn load() -> anyhow::Result<Profile> {
    let dir = default_dir()?;
    let status = control::call(&dir, &Request::Status)?.with_context(|| {
        format!(
            "profile {NAME}: no cluster is running in {}: start one with `duolog dev`. For a cluster with another --data-dir, \
             use -b HOST:PORT instead of this profile",
            dir.display()
        )
    })?;
    let urls: Vec<&str> = status.nodes.iter().map(|node| node.url.as_str()).collect();
    let mut settings = Settings { bootstrap_server: Some(urls.join(",")), ..Settings::default() };
    if let Some(dir) = status.security_dir {
        let [_, (_, ca), (_, user), (_, password)] = SecurityFiles { dir }.client_environment()?;
        settings = Settings { tls_ca: Some(ca.into()), username: Some(user), password: Some(password), ..settings };
    }
    let kafka = status.nodes.iter().map(|node| node.kafka.to_string()).collect();
    Ok(Profile { settings, discovered: Discovered { http: Vec::new(), kafka } })
}

//! `release`: builds the archive. `deploy/check/run.sh` then builds the image and the chart package, and checks all three.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::{build, dist};

const PARTS: [&str; 11] = [
    "files",
    "monitoring",
    "archive",
    "image",
    "testcontainers",
    "systemd",
    "compose",
    "helm",
    "docker",
    "kubelet",
    "ratios",
];

#[derive(Args)]
pub struct Options {
    /// The checks to run. Default: all.
    #[arg(value_name = "PART", value_parser = PARTS)]
    parts: Vec<String>,
    #[command(flatten)]
    dist: dist::Options,
    /// Take the pinned Debian and Ubuntu images from Docker Hub.
    #[arg(long)]
    pull: bool,
    /// The image's base, as for `podman pull`. Default without --pull: a Debian that debootstrap makes.
    #[arg(long, value_name = "IMAGE")]
    base_image: Option<String>,
    /// The Ubuntu on which the archive is run, as for `podman pull`. Default without --pull: none.
    #[arg(long, value_name = "IMAGE")]
    ubuntu_image: Option<String>,
    /// The repository's address, for the image's source label.
    #[arg(long, value_name = "URL")]
    source: Option<String>,
}

pub fn run(options: &Options) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "`release` needs root, because its checks create namespaces. `cargo xtask dist` builds the archive without root"
    );
    let mut command = Command::new(build::root().join("deploy/check/run.sh"));
    command.env_remove("LD_LIBRARY_PATH").arg("--archive").arg(dist::archive(&options.dist)?);
    for (name, value) in
        [("base-image", &options.base_image), ("ubuntu-image", &options.ubuntu_image), ("source", &options.source)]
    {
        command.args(value.as_ref().map(|value| format!("--{name}={value}")));
    }
    build::exec(command.args(options.pull.then_some("--pull")).args(&options.parts))
}

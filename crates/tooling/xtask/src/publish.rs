//! `publish`: the last step of the release workflow. It uploads what `release` has built on each architecture.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::build;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

#[derive(Args)]
pub struct Options {
    /// The GitHub repository that gets the release. `docker` must be logged in to its packages, and `gh` to GitHub.
    #[arg(long, value_name = "OWNER/NAME")]
    repository: String,
    /// The git tag of the release.
    #[arg(long)]
    tag: String,
    /// Check the tag and the changelog, and only print the commands.
    #[arg(long)]
    dry_run: bool,
}

pub fn run(Options { repository, tag, dry_run }: &Options) -> Result<()> {
    check_version(tag, &fs::read_to_string(build::root().join("CHANGELOG.md"))?)?;
    let execute = |words: &str, more: &[String]| {
        let mut words = words.split(' ');
        let mut command = Command::new(words.next().expect("a split has a first part"));
        println!("{:?}", command.args(words).args(more));
        if *dry_run { Ok(()) } else { build::run(command.current_dir(build::root())) }
    };
    let image = format!("ghcr.io/{}", repository.to_lowercase());
    let stem = |arch| format!("dist/{arch}/duolog-{VERSION}-linux-{arch}");
    let variant = |arch| format!("{image}:{VERSION}-{arch}");
    for arch in ARCHITECTURES {
        execute("docker load --input", &[format!("{}.image.tar", stem(arch))])?;
        execute("docker tag", &[format!("localhost/duolog:{VERSION}"), variant(arch)])?;
        execute("docker push", &[variant(arch)])?;
    }
    execute(&format!("docker buildx imagetools create --tag {image}:{VERSION}"), &ARCHITECTURES.map(variant))?;
    let chart = format!("dist/{}/duolog-{VERSION}.tgz", ARCHITECTURES[0]);
    execute("helm push", &[chart.clone(), format!("oci://{image}/charts")])?;

    let changelog = format!("https://github.com/{repository}/blob/{tag}/CHANGELOG.md");
    let mut arguments = vec![
        format!("--title=Duolog {VERSION}"),
        format!(
            "--notes=[Release notes]({changelog}). Image: `{image}:{VERSION}`. Chart: `oci://{image}/charts/duolog`."
        ),
    ];
    let files = ARCHITECTURES.map(|arch| format!("{}.tar.gz", stem(arch))).into_iter().chain([chart]);
    arguments.extend(files.flat_map(|file| [format!("{file}.sha256"), file]));
    execute(&format!("gh release create {tag} --repo {repository} --verify-tag"), &arguments)
}

fn check_version(tag: &str, changelog: &str) -> Result<()> {
    ensure!(tag.strip_prefix('v') == Some(VERSION), "the tag is {tag}, but Cargo.toml has {VERSION}: tag v{VERSION}");
    let date = changelog.lines().find_map(|line| line.strip_prefix(&format!("## {VERSION} - ")));
    let is_date = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0") == "0000-00-00";
    ensure!(date.is_some_and(is_date), "CHANGELOG.md has no release date: write `## {VERSION} - YYYY-MM-DD`");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_needs_its_tag_and_a_date() {
        let (tag, changelog) = (format!("v{VERSION}"), |date| format!("# Changelog\n\n## {VERSION} - {date}\n"));
        check_version(&tag, &changelog("2027-01-02")).unwrap();
        assert!(check_version("v0.0.0", &changelog("2027-01-02")).unwrap_err().to_string().contains("Cargo.toml"));
        assert!(check_version(&tag, &changelog("unreleased")).unwrap_err().to_string().contains("CHANGELOG.md"));
    }
}

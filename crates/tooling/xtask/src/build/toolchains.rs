//! The toolchains whose required versions are newer than the packages of most distributions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, iter};

use anyhow::{Context, Result, ensure};

use crate::build::archive::Archive;
use crate::build::{self, tools};

pub struct Toolchain {
    name: &'static str,
    /// The program that prints its version for `--version`.
    program: &'static str,
    /// The oldest supported version.
    version: &'static str,
    source: Source,
}

/// Where a missing toolchain is downloaded.
enum Source {
    /// The name of a package.
    CondaForge(&'static str),
    Archive(Archive),
}

pub const NODE: Toolchain =
    Toolchain { name: "Node.js", program: "node", version: "26", source: Source::CondaForge("nodejs") };
const ALL: [Toolchain; 4] = [
    NODE,
    Toolchain { name: "JDK", program: "javac", version: "25", source: Source::CondaForge("openjdk") },
    // After the JDK, without which Maven prints no version.
    Toolchain { name: "Maven", program: "mvn", version: "3.10", source: Source::Archive(MAVEN) },
    // As in `.python-version`. The package lz4 has no wheel for Python 3.15 yet.
    Toolchain { name: "Python", program: "python3", version: "3.14", source: Source::CondaForge("python") },
];
/// conda-forge has only Maven 3.9.
const MAVEN: Archive = Archive {
    name: "maven-3.10.3",
    url: "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/3.10.3/apache-maven-3.10.3-bin.tar.gz",
    sha512: "7d3df2acfb4fd2a6e0e2bd19509e336484cc7c205e6c26bdba4cf5656a6513ee\
             64d97e8de0350eb484b8e905c9b4b0058b9a14086293fed788599b593a3c16ff",
};

/// Calls [`Toolchain::ensure`] for those of the programs that belong to a toolchain.
pub fn ensure_programs(programs: &[&str]) -> Result<()> {
    ALL.iter().filter(|toolchain| programs.contains(&toolchain.program)).try_for_each(Toolchain::ensure)
}

impl Toolchain {
    /// Puts a downloaded toolchain first on the PATH, unless the PATH has a supported version.
    ///
    /// # Errors
    /// The PATH has no supported version, and the download is impossible.
    pub fn ensure(&self) -> Result<()> {
        if self.is_installed() {
            return Ok(());
        }
        let Self { name, version, .. } = self;
        let missing = || format!("{name} {version} or newer is not on the PATH");
        let prefix = self.download().with_context(missing)?;
        prepend_to_path(&prefix.join("bin"))?;
        ensure!(
            self.is_installed(),
            "{}, and the one in {} does not run: install it yourself",
            missing(),
            prefix.display()
        );
        Ok(())
    }

    /// Returns the toolchain's directory in the cache.
    fn download(&self) -> Result<PathBuf> {
        let cache = build::cache_dir()?;
        match &self.source {
            Source::Archive(archive) => {
                tools::ensure_programs(&["curl"])?;
                archive.unpack_into(&cache).context("the download failed: repeat the command, or install it yourself")
            }
            Source::CondaForge(package) => {
                let prefix = cache.join(format!("{package}-{}", self.version));
                let remedy = if tools::is_on_path("micromamba") {
                    "micromamba could not download it from conda-forge: install it yourself"
                } else {
                    "install it, or micromamba, which looks for it on conda-forge"
                };
                ensure!(tools::download(package, self.version, &prefix)?, remedy);
                Ok(prefix)
            }
        }
    }

    fn is_installed(&self) -> bool {
        let output = Command::new(self.program).arg("--version").output();
        output.is_ok_and(|output| self.supports(&String::from_utf8_lossy(&output.stdout)))
    }

    fn supports(&self, version_output: &str) -> bool {
        parse_version(version_output) >= parse_version(self.version)
    }
}

/// The numbers of the first word that is a version. Empty if there is none.
fn parse_version(text: &str) -> Vec<u32> {
    let numbers = |word: &str| -> Vec<u32> {
        word.trim_start_matches('v').split(['.', '-']).map_while(|number| number.parse().ok()).collect()
    };
    text.split_whitespace().map(numbers).find(|version| !version.is_empty()).unwrap_or_default()
}

fn prepend_to_path(dir: &Path) -> Result<()> {
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(iter::once(dir.to_owned()).chain(env::split_paths(&path)))?;
    // SAFETY: every command installs its tools before it starts a thread.
    unsafe { env::set_var("PATH", path) };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        let [node, jdk, maven, python] = &ALL;
        for (toolchain, supported, unsupported) in [
            (node, "v26.15.1\n", "v18.20.4\n"),
            (jdk, "javac 25.0.2-internal\n", "javac 17.0.16\n"),
            (maven, "Apache Maven 3.10.3 (4234)\n", "Apache Maven 3.9.16 (2bdd)\nJava version: 25.0.3\n"),
            (python, "Python 3.15.1\n", "Python 3.9.2\n"),
        ] {
            assert!(toolchain.supports(supported), "{supported}");
            assert!(!toolchain.supports(unsupported), "{unsupported}");
            assert!(!toolchain.supports(""));
        }
    }
}

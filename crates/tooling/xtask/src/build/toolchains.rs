//! The toolchains whose required versions are newer than the packages of most distributions.

use std::path::Path;
use std::process::Command;
use std::{env, iter};

use anyhow::{Result, ensure};

use crate::build::{self, tools};

pub struct Toolchain {
    name: &'static str,
    /// The program that prints its version for `--version`.
    program: &'static str,
    /// The name on conda-forge.
    package: &'static str,
    /// The oldest supported version.
    version: &'static str,
}

pub const NODE: Toolchain = Toolchain { name: "Node.js", program: "node", package: "nodejs", version: "26" };
const ALL: [Toolchain; 4] = [
    NODE,
    Toolchain { name: "JDK", program: "javac", package: "openjdk", version: "25" },
    Toolchain { name: "Maven", program: "mvn", package: "maven", version: "3.10" },
    // As in `.python-version`. The package lz4 has no wheel for Python 3.15 yet.
    Toolchain { name: "Python", program: "python3", package: "python", version: "3.14" },
];

/// Calls [`Toolchain::ensure`] for those of the programs that belong to a toolchain.
pub fn ensure_programs(programs: &[&str]) -> Result<()> {
    ALL.iter().filter(|toolchain| programs.contains(&toolchain.program)).try_for_each(Toolchain::ensure)
}

impl Toolchain {
    /// Puts conda-forge's package first on the PATH, unless the PATH has a supported version.
    ///
    /// # Errors
    /// The PATH has no supported version, and the download is impossible.
    pub fn ensure(&self) -> Result<()> {
        if self.is_installed() {
            return Ok(());
        }
        let Self { name, package, version, .. } = self;
        let prefix = build::cache_dir()?.join(format!("{package}-{version}"));
        if tools::download(package, version, &prefix)? {
            prepend_to_path(&prefix.join("bin"))?;
        }
        let remedy = if tools::is_on_path("micromamba") {
            ", and micromamba could not download it from conda-forge: install it yourself"
        } else {
            ": install it, or micromamba, which looks for it on conda-forge"
        };
        ensure!(self.is_installed(), "{name} {version} or newer is not on the PATH{remedy}");
        Ok(())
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

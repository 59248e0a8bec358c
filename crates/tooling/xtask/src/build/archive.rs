//! A tool that its makers publish as an archive, and its download.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use anyhow::{Context, Result, ensure};

use crate::build::output;

/// A `.tar.gz` file with one top directory.
pub struct Archive {
    /// The name that replaces that of the top directory. It includes the version.
    pub name: &'static str,
    pub url: &'static str,
    /// In lower-case hex.
    pub sha512: &'static str,
}

impl Archive {
    /// Downloads and unpacks the archive, unless `cache` has it. Returns its directory, which is always complete.
    ///
    /// # Errors
    /// curl or tar fails, or the file has another checksum.
    pub fn unpack_into(&self, cache: &Path) -> Result<PathBuf> {
        let dir = cache.join(self.name);
        if dir.exists() {
            return Ok(dir);
        }
        eprintln!("downloading {} into {}", self.url, dir.display());
        let staging = cache.join(format!("{}.{}.partial", self.name, process::id()));
        fs::create_dir_all(&staging).with_context(|| format!("cannot create {}", staging.display()))?;
        let file = staging.join("archive.tar.gz");
        let result = self.download(&file).and_then(|()| self.unpack(&file, &dir));
        fs::remove_dir_all(&staging).with_context(|| format!("cannot delete {}", staging.display()))?;
        result.map(|()| dir)
    }

    fn download(&self, file: &Path) -> Result<()> {
        let options = ["--fail", "--silent", "--show-error", "--location", "--retry", "3", "--output"];
        output(Command::new("curl").args(options).arg(file).arg(self.url)).map(drop)
    }

    /// Verifies `file`, unpacks it beside itself, and renames the result to `dir`.
    fn unpack(&self, file: &Path, dir: &Path) -> Result<()> {
        let line = output(Command::new("sha512sum").arg(file))?;
        let found = line.split(' ').next().unwrap_or_default();
        ensure!(found == self.sha512, "{} has the SHA-512 checksum {found}, expected {}", self.url, self.sha512);
        let unpacked = file.with_file_name("unpacked");
        fs::create_dir_all(&unpacked).with_context(|| format!("cannot create {}", unpacked.display()))?;
        output(Command::new("tar").arg("-xzf").arg(file).arg("--strip-components=1").arg("-C").arg(&unpacked))?;
        fs::rename(&unpacked, dir).with_context(|| format!("cannot create {}", dir.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    #[test]
    fn an_archive_with_another_checksum_is_not_unpacked() {
        let cache = env::temp_dir().join(format!("duolog-archive-{}", process::id()));
        let file = cache.join("archive.tar.gz");
        let dir = cache.join("tool-1");
        fs::create_dir_all(cache.join("tool/bin")).unwrap();
        output(Command::new("tar").arg("-czf").arg(&file).arg("-C").arg(&cache).arg("tool")).unwrap();

        let archive = Archive { name: "tool-1", url: "https://example.com/tool.tar.gz", sha512: "00" };
        let error = archive.unpack(&file, &dir).unwrap_err().to_string();

        assert!(error.ends_with("expected 00"), "{error}");
        assert!(!dir.exists());
        fs::remove_dir_all(cache).unwrap();
    }
}

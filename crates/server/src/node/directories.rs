//! The startup check of the configured directories. Otherwise a snapshot or a backup would be the first to fail.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use duolog_node::files;
use rustix::fs::{Access, access};

/// Creates the data directory, and checks that this process may write to it and to the files of the broker groups.
pub fn check(data_dir: &Path) -> anyhow::Result<()> {
    create(data_dir, "data_dir")?;
    check_tree(&data_dir.join("groups"))
}

/// Creates the directory that the config key `key` names, and checks that this process may write to it.
pub fn create(dir: &Path, key: &str) -> anyhow::Result<()> {
    match files::create_dir_all(dir) {
        // A node must start on a full disk.
        Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
        created => created.with_context(|| unusable(dir, key))?,
    }
    check_access(dir, key)
}

fn check_tree(path: &Path) -> anyhow::Result<()> {
    check_access(path, "data_dir")?;
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        check_tree(&entry.path())?;
    }
    Ok(())
}

fn check_access(path: &Path, key: &str) -> anyhow::Result<()> {
    match access(path, Access::READ_OK | Access::WRITE_OK) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(|| unusable(path, key)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn unusable(path: &Path, key: &str) -> String {
    format!("cannot write to {} (config key {key}): check the path, its owner, its mode and its mount", path.display())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn unusable_directory_is_named_with_its_key() {
        let root = tempfile::tempdir().unwrap();
        let [data, file] = ["data", "file"].map(|name| root.path().join(name));
        check(&data).unwrap();
        fs::write(&file, "").unwrap();
        for bucket in [file.join("below"), file] {
            let error = create(&bucket, "bucket.url").unwrap_err().to_string();
            assert!(error.contains(&format!("{} (config key bucket.url", bucket.display())), "{error}");
        }
        let snapshots = data.join("groups/1/snapshot");
        fs::create_dir_all(&snapshots).unwrap();
        fs::set_permissions(&snapshots, fs::Permissions::from_mode(0o500)).unwrap();
        let is_named = check(&data).is_err_and(|error| error.to_string().contains("snapshot (config key data_dir"));
        assert_eq!(is_named, !rustix::process::getuid().is_root());
    }
}

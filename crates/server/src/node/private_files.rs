//! Owner-only file permissions. Data directories and backups contain all messages and user secrets.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Permission bits of the group and others.
const OTHERS: u32 = 0o077;

/// Restricts the files and directories that this process creates to their owner.
pub fn make_private() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(OTHERS));
}

/// Returns a warning if other users can access the directory. An operator may have created it.
pub fn warning(directory: &Path) -> Option<String> {
    let mode = std::fs::metadata(directory).ok()?.permissions().mode() & 0o777;
    let path = directory.display();
    (mode & OTHERS != 0).then(|| {
        format!("{path} has mode {mode:o}: other users of this machine may read messages and secrets in it; expected 700 (`chmod 700 {path}`)")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_readable_by_others_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let with_mode = |mode| {
            std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(mode)).unwrap();
            warning(directory.path())
        };
        assert_eq!(with_mode(0o700), None);
        assert!(with_mode(0o750).is_some_and(|text| text.contains("mode 750") && text.contains("chmod 700")));
        assert_eq!(warning(&directory.path().join("none")), None);
    }
}

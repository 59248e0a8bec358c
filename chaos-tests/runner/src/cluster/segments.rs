//! A node's log files in `groups/<id>/log`: `*.archive`, `*.pack` and `<first index>-<sequence>.segment`. The last segment of each
//! log is active.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Smaller files are ignored. A failed start leaves one.
const SIZE_BYTES_MIN: u64 = 64 << 10;

/// Returns all files but the active segment of each log, with their sizes in bytes.
pub fn sealed(data: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let groups = data.join("groups");
    let mut sealed = Vec::new();
    for group in fs::read_dir(&groups).with_context(|| format!("cannot list {}", groups.display()))? {
        let Ok(files) = fs::read_dir(group?.path().join("log")) else { continue };
        let files = files.filter_map(|file| Some(file.ok()?.path()));
        let (mut segments, others): (Vec<PathBuf>, Vec<PathBuf>) =
            files.partition(|path| has_extension(path, "segment"));
        segments.sort_by_key(|path| sequence(path));
        segments.pop();
        let cold = others.into_iter().filter(|path| has_extension(path, "archive") || has_extension(path, "pack"));
        // Skip files that were deleted in the meantime.
        let sized = segments.into_iter().chain(cold).filter_map(|path| Some((fs::metadata(&path).ok()?.len(), path)));
        sealed.extend(sized.filter(|(bytes, _)| *bytes >= SIZE_BYTES_MIN).map(|(bytes, path)| (path, bytes)));
    }
    Ok(sealed)
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|name| name == extension)
}

fn sequence(path: &Path) -> u64 {
    let name = path.file_stem().and_then(|name| name.to_str());
    name.and_then(|name| name.split_once('-')?.1.parse().ok()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_segments_and_other_files_are_excluded() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("groups/1/log");
        fs::create_dir_all(&log).unwrap();
        let names = [
            "00-03.pack",
            "03-05.archive",
            "05-0000000009.segment",
            "07-0000000010.segment",
            "09-0000000011.segment",
            "00-0000000009.index",
        ];
        for name in names {
            fs::write(log.join(name), vec![0; SIZE_BYTES_MIN as usize]).unwrap();
        }
        fs::write(log.join("00-0000000008.segment"), [0]).unwrap();
        let mut found: Vec<String> = sealed(dir.path())
            .unwrap()
            .iter()
            .map(|(path, _)| path.file_name().unwrap().to_str().unwrap().into())
            .collect();
        found.sort();
        assert_eq!(found, names[..4]);
    }
}

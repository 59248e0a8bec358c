//! A value that is built from files, and rebuilt when their content changes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::TlsError;

/// A handshake reads the files again if they were last read this long ago.
const CHECK_INTERVAL: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(2) };

type Build<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

pub(super) struct Reloading<T> {
    paths: Vec<PathBuf>,
    build: Build<T>,
    last: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    checked_at: Instant,
    /// The contents of the files when `value` was built; `None` for an unreadable file.
    contents: Vec<Option<Vec<u8>>>,
    /// The content of the last failure, which is logged once.
    failed: Option<Vec<Option<Vec<u8>>>>,
    value: Arc<T>,
}

impl<T> Reloading<T> {
    pub(super) fn new(
        paths: Vec<PathBuf>,
        build: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let last =
            Loaded { checked_at: Instant::now(), contents: contents(&paths), failed: None, value: Arc::new(build()?) };
        Ok(Arc::new(Self { paths, build: Box::new(build), last: Mutex::new(last) }))
    }

    /// The value of the last valid content. Files are replaced one at a time, so invalid content is not an error.
    /// It is tried again, because a certificate may not be valid yet.
    pub(super) fn current(&self) -> Arc<T> {
        let mut last = self.last.lock();
        if last.checked_at.elapsed() >= CHECK_INTERVAL {
            last.checked_at = Instant::now();
            let contents = contents(&self.paths);
            if contents != last.contents {
                match (self.build)() {
                    Ok(value) => {
                        tracing::info!(path = %self.paths[0].display(), "reloaded TLS certificates");
                        (last.value, last.contents, last.failed) = (Arc::new(value), contents, None);
                    }
                    Err(error) if last.failed.as_ref() != Some(&contents) => {
                        tracing::warn!(%error, "failed to reload TLS certificates; keeping the current ones");
                        last.failed = Some(contents);
                    }
                    Err(_) => {}
                }
            }
        }
        last.value.clone()
    }
}

fn contents(paths: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    paths.iter().map(|path| std::fs::read(path).ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn failed_build_is_repeated() {
        let (file, builds) = (tempfile::NamedTempFile::new().unwrap(), AtomicU32::new(0));
        let build = move || match builds.fetch_add(1, Ordering::Relaxed) {
            1 => Err(TlsError::Setup("not valid yet".to_owned())),
            count => Ok(count),
        };
        let value = Reloading::new(vec![file.path().to_owned()], build).unwrap();
        std::fs::write(file.path(), "renewed").unwrap();
        assert_eq!([(); 3].map(|()| *value.current()), [0, 2, 2]);
    }
}

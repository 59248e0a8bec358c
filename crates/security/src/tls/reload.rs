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
    /// What the files held at the last attempt; `None` for an unreadable file.
    contents: Vec<Option<Vec<u8>>>,
    value: Arc<T>,
}

impl<T> Reloading<T> {
    pub(super) fn new(
        paths: Vec<PathBuf>,
        build: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let last = Loaded { checked_at: Instant::now(), contents: contents(&paths), value: Arc::new(build()?) };
        Ok(Arc::new(Self { paths, build: Box::new(build), last: Mutex::new(last) }))
    }

    /// The value of the last valid content. Files are replaced one at a time, so invalid content is not an error.
    pub(super) fn current(&self) -> Arc<T> {
        let mut last = self.last.lock();
        if last.checked_at.elapsed() >= CHECK_INTERVAL {
            last.checked_at = Instant::now();
            let contents = contents(&self.paths);
            if contents != last.contents {
                last.contents = contents;
                match (self.build)() {
                    Ok(value) => {
                        tracing::info!(path = %self.paths[0].display(), "reloaded TLS certificates");
                        last.value = Arc::new(value);
                    }
                    Err(error) => tracing::warn!(%error, "failed to reload TLS certificates; keeping the current ones"),
                }
            }
        }
        last.value.clone()
    }
}

fn contents(paths: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    paths.iter().map(|path| std::fs::read(path).ok()).collect()
}

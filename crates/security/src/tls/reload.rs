//! A value that is built from files, and rebuilt when their content changes. Using the value never touches the files.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::TlsError;

type Build<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

pub(super) struct Reloading<T> {
    paths: Vec<PathBuf>,
    build: Build<T>,
    /// The contents of the files when `value` was built; `None` for an unreadable file. Locked during a reload.
    contents: Mutex<Vec<Option<Vec<u8>>>>,
    value: Mutex<Arc<T>>,
}

impl<T> Reloading<T> {
    pub(super) fn new(
        paths: Vec<PathBuf>,
        build: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let contents = Mutex::new(contents(&paths));
        let value = Mutex::new(Arc::new(build()?));
        Ok(Arc::new(Self { paths, build: Box::new(build), contents, value }))
    }

    /// The value of the last valid content.
    pub(super) fn current(&self) -> Arc<T> {
        self.value.lock().clone()
    }

    /// Blocks. The next call tries invalid content again, because a certificate may not be valid yet.
    pub(super) fn reload(&self) -> Result<(), TlsError> {
        let mut loaded = self.contents.lock();
        let contents = contents(&self.paths);
        if contents != *loaded {
            let value = Arc::new((self.build)()?);
            *self.value.lock() = value;
            *loaded = contents;
            tracing::info!(path = %self.paths[0].display(), "reloaded TLS certificates");
        }
        Ok(())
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
        let file = tempfile::NamedTempFile::new().unwrap();
        let builds = AtomicU32::new(0);
        let build = move || match builds.fetch_add(1, Ordering::Relaxed) {
            1 => Err(TlsError::Setup("not valid yet".to_owned())),
            count => Ok(count),
        };
        let value = Reloading::new(vec![file.path().to_owned()], build).unwrap();
        std::fs::write(file.path(), "renewed").unwrap();
        assert_eq!([(); 3].map(|()| (value.reload().is_ok(), *value.current())), [(false, 0), (true, 2), (true, 2)]);
    }
}

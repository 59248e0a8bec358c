//! The [`Store`] on `object_store`.
//!
//! Requests run on the `bucket` runtime. So TLS and copying never delay a caller's other tasks, and a hanging mount
//! blocks no thread that the log needs.

use std::error::Error as StdError;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use duolog_checksum::crc32c_append;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt};
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

use crate::directory;
use crate::error::{BucketError, ErrorKind};
use crate::setting::Setting;
use crate::store::Store;

const WORKERS_MAX: usize = 4;
const BLOCKING_THREADS_MAX: usize = 32;

/// A real store. `Debug` shows only the URL.
pub(crate) struct Client {
    setting: Setting,
    store: Arc<dyn ObjectStore>,
    root: Path,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl Client {
    pub(crate) fn open(setting: Setting) -> Result<Self, BucketError> {
        let failed = |cause: String| {
            let message = format!("cannot open the bucket {}: {}", setting.url(), setting.redact(cause));
            BucketError::new(ErrorKind::Denied, message)
        };
        let root = Path::parse(&setting.path).map_err(|error| failed(format!("{error}; correct bucket.url")))?;
        let store = back_end(&setting).map_err(failed)?;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads(if setting.directory().is_some() { 1 } else { cores.min(WORKERS_MAX) })
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("bucket")
            .enable_all()
            .build()
            .map_err(|error| failed(error.to_string()))?;
        Ok(Self { setting, store, root, runtime: Some(runtime) })
    }

    /// A key cannot leave the root, because the library escapes `..`.
    fn path(&self, key: &str) -> Path {
        self.root.parts().chain(Path::from(key).parts()).collect()
    }

    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, BucketError>> {
        let root = self.setting.directory().map(ToOwned::to_owned);
        let request: BoxFuture<'static, Result<T, Error>> = Box::pin(async move {
            if let Some(root) = root {
                spawn_blocking(move || directory::check_root(&root)).await?.map_err(file_error)?;
            }
            request.await
        });
        Box::pin(async move {
            let task = AbortOnDropHandle::new(self.runtime.as_ref().expect("it is not dropped").spawn(request));
            task.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
                let (kind, cause) = classify(&error);
                BucketError::new(kind, self.setting.redact(cause))
            })
        })
    }
}

impl Store for Client {
    fn put(&self, key: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let store = self.store.clone();
        let path = self.path(&key);
        self.run(async move { store.put(&path, parts.into_iter().collect()).await.map(drop) })
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let store = self.store.clone();
        let path = self.path(&key);
        self.run(async move {
            match (store.get_opts(&path, GetOptions::new().with_range(range.clone())).await, range) {
                // The library has no error variant for a range that starts beyond the end.
                (Err(error @ Error::Generic { .. }), Some(range)) => match store.head(&path).await {
                    Ok(object) if object.size <= range.start => Ok(Bytes::new()),
                    _ => Err(error),
                },
                (response, _) => response?.bytes().await,
            }
        })
    }

    fn list(&self, dir: String) -> BoxFuture<'_, Result<Vec<(String, u64)>, BucketError>> {
        let store = self.store.clone();
        let path = self.path(&dir);
        let local = self.setting.directory().map(|root| root.join(dir));
        self.run(async move {
            if let Some(dir) = local {
                spawn_blocking(move || directory::delete_abandoned(&dir)).await?;
            }
            let found = store.list_with_delimiter(Some(&path)).await?.objects.into_iter();
            Ok(found.filter_map(|object| Some((object.location.filename()?.to_owned(), object.size))).collect())
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), BucketError>> {
        let store = self.store.clone();
        let path = self.path(&key);
        self.run(async move {
            match store.delete(&path).await {
                Err(error) if classify(&error).0 == ErrorKind::NotFound => Ok(()),
                result => result,
            }
        })
    }

    fn copy(&self, from: String, to: String) -> BoxFuture<'_, Result<(), BucketError>> {
        let store = self.store.clone();
        let from = self.path(&from);
        let to = self.path(&to);
        let is_directory = self.setting.directory().is_some();
        self.run(async move {
            if !is_directory {
                return store.copy(&from, &to).await;
            }
            // The library would make a hard link, which SMB and many FUSE file systems lack.
            let bytes = store.get(&from).await?.bytes().await?;
            store.put(&to, bytes.into()).await.map(drop)
        })
    }

    fn checksum(&self, key: String) -> BoxFuture<'_, Result<(u64, u32), BucketError>> {
        let store = self.store.clone();
        let path = self.path(&key);
        self.run(async move {
            match store.get(&path).await?.payload {
                GetResultPayload::File(file, _) => {
                    spawn_blocking(|| directory::checksum(file)).await?.map_err(file_error)
                }
                GetResultPayload::Stream(mut chunks) => {
                    let mut size_bytes = 0;
                    let mut checksum = 0;
                    while let Some(chunk) = chunks.try_next().await? {
                        size_bytes += chunk.len() as u64;
                        checksum = crc32c_append(checksum, &chunk);
                    }
                    Ok((size_bytes, checksum))
                }
            }
        })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.setting, f)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // The default shutdown blocks, which panics in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn back_end(setting: &Setting) -> Result<Arc<dyn ObjectStore>, String> {
    match setting.directory() {
        Some(_) => Ok(Arc::new(LocalFileSystem::new().with_fsync(true))),
        #[cfg(feature = "cloud")]
        None => crate::cloud::open(setting).map_err(|error| {
            format!("{}; correct bucket.options or the cloud's environment variables", classify(&error).1)
        }),
        #[cfg(not(feature = "cloud"))]
        None => Err("this build supports only file://; use a release (`cargo xtask build`)".to_owned()),
    }
}

fn file_error(error: io::Error) -> Error {
    Error::Generic { store: "directory", source: error.into() }
}

/// The kind and the innermost cause. The outer errors quote the request's URL, which may hold a token.
fn classify(error: &Error) -> (ErrorKind, String) {
    let mut cause: &(dyn StdError + 'static) = error;
    while let Some(source) = cause.source() {
        cause = source;
        #[cfg(feature = "cloud")]
        if let Some(rejection) = cause.downcast_ref().and_then(|response| crate::cloud::rejection(error, response)) {
            return rejection;
        }
    }
    match error {
        Error::NotFound { .. } => (ErrorKind::NotFound, "the object is missing".to_owned()),
        _ => (ErrorKind::Unavailable, cause.to_string()),
    }
}

//! A real directory as the bucket of a test.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use duolog_bucket::{Bucket, BucketError, ErrorKind, Store};
use futures_util::future::BoxFuture;

/// Like [`Bucket::directory`], but without threads of its own, whose work would take virtual time.
pub fn directory_bucket(root: &Path) -> Bucket {
    Bucket::new(format!("file://{}", root.display()), Arc::new(Directory(root.to_owned())))
}

#[derive(Debug)]
struct Directory(PathBuf);

type Response<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

impl Directory {
    fn request<'a, T>(&'a self, request: impl FnOnce(&Path) -> io::Result<T> + Send + 'a) -> Response<'a, T> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            request(&self.0).map_err(|error| {
                let is_missing = error.kind() == io::ErrorKind::NotFound;
                BucketError::new(if is_missing { ErrorKind::NotFound } else { ErrorKind::Denied }, error.to_string())
            })
        })
    }
}

fn write(root: &Path, key: &str, bytes: &[u8]) -> io::Result<()> {
    let (path, staged) = (root.join(key), tempfile::NamedTempFile::new_in(root)?);
    fs::create_dir_all(path.parent().expect("it is below the root"))?;
    fs::write(&staged, bytes)?;
    Ok(staged.persist(path).map(drop)?)
}

impl Store for Directory {
    fn put(&self, key: String, parts: Vec<Bytes>) -> Response<'_, ()> {
        self.request(move |root| write(root, &key, &parts.concat()))
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> Response<'_, Bytes> {
        self.request(move |root| {
            let (bytes, range) = (Bytes::from(fs::read(root.join(key))?), range.unwrap_or(0..u64::MAX));
            let [start, end] = [range.start, range.end].map(|position| position.min(bytes.len() as u64) as usize);
            Ok(bytes.slice(start..end))
        })
    }

    fn list(&self, dir: String) -> Response<'_, Vec<(String, u64)>> {
        self.request(move |root| {
            let objects = fs::read_dir(root.join(dir)).into_iter().flatten().flatten().filter_map(|entry| {
                Some((
                    entry.file_name().into_string().ok()?,
                    entry.metadata().ok().filter(fs::Metadata::is_file)?.len(),
                ))
            });
            let mut objects: Vec<_> = objects.collect();
            objects.sort();
            Ok(objects)
        })
    }

    fn delete(&self, key: String) -> Response<'_, ()> {
        self.request(move |root| match fs::remove_file(root.join(key)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
    }

    fn copy(&self, from: String, to: String) -> Response<'_, ()> {
        self.request(move |root| write(root, &to, &fs::read(root.join(from))?))
    }
}

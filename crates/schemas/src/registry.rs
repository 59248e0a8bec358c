//! The client of a schema registry, with a cache.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use duolog_security::web::{self, Uri};
use lru::LruCache;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, timeout};

use crate::Decoder;
use crate::process::Process;
use crate::schema::{Format, Source};

/// For one schema with its references. A decoder starts no load after this time either.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a failure is remembered.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// A registry that is rebuilt may give an id to another schema.
const AGE_MAX: Duration = Duration::from_secs(600);
/// The texts of a schema and its references.
const SCHEMA_BYTES_MAX: usize = 1 << 20;
const REFERENCES_MAX: usize = 64;
/// The texts of all cached schemas. Each counts as at least [`ENTRY_BYTES_MIN`].
const CACHE_BYTES_MAX: usize = 8 << 20;
const ENTRY_BYTES_MIN: usize = 1 << 10;

/// The base of a registry's REST API. It may contain a login, so `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryUrl(String);

impl FromStr for RegistryUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_base = |url: Uri| matches!(url.scheme_str(), Some("http" | "https")) && !text.contains(['?', '#', ',']);
        match text.parse().is_ok_and(is_base) {
            true => Ok(Self(text.trim_end_matches('/').to_owned())),
            false => {
                Err("expected one URL such as http://registry:8081 or https://USER:PASSWORD@registry/apis/ccompat/v7")
            }
        }
    }
}

impl fmt::Debug for RegistryUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryUrl")
    }
}

/// A registry. It is contacted only for a schema that a record needs.
pub struct Registry {
    url: RegistryUrl,
    cache: Mutex<Cache>,
    /// Held during a load, so that a node has one request in flight.
    loading: tokio::sync::Mutex<()>,
    /// There is one, which bounds the cores and the memory that decoding takes from a node.
    process: Arc<tokio::sync::Mutex<Process>>,
}

pub(crate) type Loaded = Result<Arc<Source>, String>;

struct Cache {
    entries: LruCache<u32, Entry>,
    bytes: usize,
    /// Why the registry is left alone, and until when.
    outage: Option<(String, Instant)>,
}

struct Entry {
    schema: Loaded,
    bytes: usize,
    expires_at: Instant,
}

impl Cache {
    /// During an outage, an expired schema is still used.
    fn get(&mut self, id: u32) -> Option<Loaded> {
        let now = Instant::now();
        let outage = self.outage.as_ref().filter(|(_, until)| now < *until).map(|(reason, _)| Err(reason.clone()));
        let entry =
            self.entries.get(&id).filter(|entry| now < entry.expires_at || (outage.is_some() && entry.schema.is_ok()));
        entry.map(|entry| entry.schema.clone()).or(outage)
    }

    fn put(&mut self, id: u32, schema: Loaded, bytes: usize) {
        let expires_at = Instant::now() + if schema.is_ok() { AGE_MAX } else { RETRY_AFTER };
        let bytes = bytes.max(ENTRY_BYTES_MIN);
        self.bytes += bytes;
        self.bytes -= self.entries.put(id, Entry { schema, bytes, expires_at }).map_or(0, |old| old.bytes);
        while self.bytes > CACHE_BYTES_MAX
            && let Some((_, evicted)) = self.entries.pop_lru()
        {
            self.bytes -= evicted.bytes;
        }
    }
}

/// A schema as the registry returns it, by id or by version.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    schema_type: Option<Format>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

enum Failure {
    /// It concerns all schemas.
    Outage(String),
    Schema(String),
}

impl Registry {
    /// Creates a client with an empty cache.
    #[must_use]
    pub fn new(url: RegistryUrl) -> Self {
        let cache = Cache { entries: LruCache::unbounded(), bytes: 0, outage: None };
        Self { url, cache: Mutex::new(cache), loading: tokio::sync::Mutex::default(), process: Arc::default() }
    }

    /// Loads schemas for up to six seconds, and then runs `work` on a blocking thread. A schema that cannot be loaded fails only
    /// its records.
    ///
    /// # Errors
    /// `work` panics.
    pub async fn with_decoder<T: Send + 'static>(
        &self,
        ids: BTreeSet<u32>,
        work: impl FnOnce(&Decoder) -> T + Send + 'static,
    ) -> io::Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        let mut schemas = BTreeMap::new();
        for id in ids {
            let cached = self.cache.lock().get(id);
            let schema = match cached {
                None if Instant::now() < deadline => self.load(id, deadline).await,
                cached => cached,
            };
            schemas.extend(schema.map(|schema| (id, schema)));
        }
        let process = self.process.clone().lock_owned().await;
        Ok(tokio::task::spawn_blocking(move || work(&Decoder { schemas, process: process.into() })).await?)
    }

    /// `None` if other loads take until the deadline.
    async fn load(&self, id: u32, deadline: Instant) -> Option<Loaded> {
        let _turn = tokio::time::timeout_at(deadline, self.loading.lock()).await.ok()?;
        if let Some(cached) = self.cache.lock().get(id) {
            return Some(cached);
        }
        let timed_out = |_| Err(Failure::Outage("it did not respond in time".to_owned()));
        match timeout(TIMEOUT, self.download(id)).await.unwrap_or_else(timed_out) {
            Ok(source) => {
                let bytes = source.size_bytes();
                self.cache.lock().put(id, Ok(Arc::new(source)), bytes);
            }
            Err(Failure::Schema(reason)) => {
                self.cache.lock().put(id, Err(format!("schema {id} cannot be loaded: {reason}")), 0)
            }
            Err(Failure::Outage(reason)) => {
                let reason = format!("the schema registry is unavailable: {reason}");
                self.cache.lock().outage = Some((reason, Instant::now() + RETRY_AFTER));
            }
        }
        self.cache.lock().get(id)
    }

    /// Gets a schema, and its references depth first.
    async fn download(&self, id: u32) -> Result<Source, Failure> {
        let root = self.get(&format!("/schemas/ids/{id}")).await?;
        let format = root.schema_type.unwrap_or_default();
        let mut bytes = root.schema.len();
        let mut source = Source { format, text: root.schema, references: Vec::new(), rejection: Default::default() };
        // A reference returns to the stack with its text, below those that it needs.
        let pending =
            |references: Option<Vec<Reference>>| references.into_iter().flatten().map(|reference| (reference, None));
        let mut stack = Vec::from_iter(pending(root.references.filter(|_| format != Format::Json)));
        let mut seen = BTreeSet::new();
        while let Some((reference, text)) = stack.pop() {
            if let Some(text) = text {
                source.references.push((reference.name, text));
            } else if seen.insert(reference.name.clone()) {
                let found = self
                    .get(&format!("/subjects/{}/versions/{}", web::escape(&reference.subject), reference.version))
                    .await?;
                bytes += found.schema.len();
                stack.push((reference, Some(found.schema)));
                stack.extend(pending(found.references));
            }
            if bytes > SCHEMA_BYTES_MAX || seen.len() > REFERENCES_MAX {
                return Err(Failure::Schema(format!("it exceeds 1 MiB or {REFERENCES_MAX} references")));
            }
        }
        Ok(source)
    }

    async fn get(&self, path: &str) -> Result<Registered, Failure> {
        let url: Uri =
            format!("{}{path}", self.url.0).parse().map_err(|_| Failure::Schema("a subject is too long".to_owned()))?;
        let response = web::get(&url, SCHEMA_BYTES_MAX).await.map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => Failure::Schema("it exceeds 1 MiB".to_owned()),
            _ => Failure::Outage(error.to_string()),
        })?;
        match response.status {
            200 => serde_json::from_str(&response.body)
                .map_err(|_| Failure::Schema("the response is no Avro, Protobuf or JSON schema".to_owned())),
            404 => Err(Failure::Schema(
                "the registry does not have it or one of its references; check the registry's URL".to_owned(),
            )),
            401 => Err(Failure::Outage("it rejects the login in its URL".to_owned())),
            status @ (429 | 502..=504) => Err(Failure::Outage(format!("status {status}"))),
            status => Err(Failure::Schema(format!("the registry responded with status {status}"))),
        }
    }
}

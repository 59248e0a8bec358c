//! The simulated object store, and how a seed uses it.
//!
//! A write can take effect long after it has failed or succeeded, and after its process has died.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_bucket::{Bucket, BucketError, ErrorKind, Store};
use duolog_cluster::backup::Manifest;
use duolog_simulator::Random;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::injected_bug::InjectedBug;

const LATENCY_MS: Range<u64> = 0..20;
/// Spans several bucket epochs, and sometimes the timeout of a request.
const LATE_MS: Range<u64> = 200..11_000;
/// Below the timeout of a request.
const STALL_MS: Range<u64> = 5_000..9_800;
/// The marker is smaller.
const STALLED_BYTES_MIN: usize = 200;
/// A repeated commit of a half message is rejected once the message is only in the bucket. This time outlasts the retries.
const HALF_MESSAGES_LOCAL_MS: u64 = 30_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How a seed uses the bucket.
#[derive(Debug, Clone, Copy)]
pub struct BucketSetup {
    /// With the shorter times, redeliveries and readers that a fault has delayed need the bucket.
    local_retention_ms: u64,
    /// Whether topics share objects. Otherwise more objects become garbage.
    shares_objects: bool,
    /// Whether backups and collections overlap, as after a leader change. The epochs alone must then protect the objects.
    pub overlaps: bool,
    pub collect_interval: Duration,
    pub cache_bytes: usize,
}

impl BucketSetup {
    /// Half of the seeds have a bucket.
    pub fn choose(random: &mut Random, bug: Option<InjectedBug>) -> Option<Self> {
        let needs_overlap = matches!(
            bug,
            Some(InjectedBug::UnfencedUploads | InjectedBug::DeposedCollector | InjectedBug::DeposedBackup)
        );
        (random.one_in(2) || bug.is_some_and(InjectedBug::needs_bucket)).then(|| Self {
            local_retention_ms: 200 << random.below(5),
            shares_objects: random.one_in(2),
            overlaps: random.one_in(2) || needs_overlap,
            collect_interval: random.ms(2_000..6_000),
            cache_bytes: (256 << 10) << (2 * random.below(4)),
        })
    }

    /// The configs of a tiered topic.
    pub fn topic_configs(self, has_half_messages: bool) -> [(String, Option<String>); 3] {
        let local_ms = if has_half_messages { HALF_MESSAGES_LOCAL_MS } else { self.local_retention_ms };
        let retention_bytes: i64 = if self.shares_objects { -1 } else { 1 << 40 };
        [
            ("remote.storage.enable", true.to_string()),
            ("local.retention.ms", local_ms.to_string()),
            ("retention.bytes", retention_bytes.to_string()),
        ]
        .map(|(key, value)| (key.to_owned(), Some(value)))
    }
}

/// The store that all nodes share.
#[derive(Debug)]
pub struct SimBucket {
    pub objects: BTreeMap<String, Bytes>,
    pub outage: Option<Outage>,
    pub hold: Option<Hold>,
    /// One request in this many has a mishap. `None` outside the faults.
    pub mishap_one_in: Option<u64>,
    pub counts: BTreeMap<&'static str, u64>,
    /// The objects that the store has deleted or corrupted by itself.
    pub lost: BTreeSet<String>,
    /// How often each object was read completely.
    downloads: BTreeMap<String, u64>,
    /// The key of the newest manifest, until it is read.
    unread_manifest: Option<String>,
    stalled_until: Instant,
    late: Vec<(Instant, Write)>,
    random: Random,
}

/// The count of range reads of more than one byte, which only readers of tiered records send.
pub const TIERED_READS: &str = "reads of tiered records from the bucket";

#[derive(Debug, Clone, Copy)]
pub struct Outage {
    /// The only node that it affects.
    pub node: Option<u32>,
    /// Whether requests wait for its end. Otherwise they fail.
    pub hangs: bool,
}

/// The next download whose response waits until [`SimBucket::hold`] changes.
#[derive(Debug, PartialEq, Eq)]
pub enum Hold {
    /// The verification of an upload that contains these bytes.
    Upload(Vec<u8>),
    /// The verification of a manifest, which is the last request of a backup before its commit.
    NewManifest,
    /// A read of a manifest by this node.
    ManifestAt(u32),
    /// The response is waiting.
    Held,
}

/// A put, or a deletion if it has no bytes.
type Write = (String, Option<Bytes>);

/// What happens to one request. Only a write can be late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mishap {
    LostRequest,
    LostResponse,
    SlowRequest,
    SlowResponse,
    /// It fails, and takes effect later.
    Late,
    /// It succeeds, but a put stores half of its bytes, and a range has a flipped bit.
    Corrupt,
}

impl SimBucket {
    pub fn new(random: Random) -> Self {
        let (objects, counts, late) = Default::default();
        Self {
            objects,
            outage: None,
            hold: None,
            mishap_one_in: None,
            counts,
            lost: BTreeSet::new(),
            downloads: BTreeMap::new(),
            unread_manifest: None,
            stalled_until: Instant::now(),
            late,
            random,
        }
    }

    /// The client of one process.
    pub fn connect(bucket: &Arc<Mutex<Self>>, node: u32) -> Bucket {
        Bucket::new("sim://bucket".to_owned(), Arc::new(Client { bucket: bucket.clone(), node }))
    }

    /// Applies the late writes that are due.
    pub fn deliver(&mut self) {
        let due: Vec<_> = self.late.extract_if(.., |(at, _)| *at <= Instant::now()).collect();
        due.into_iter().for_each(|(_, write)| self.apply(write));
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Deletes or corrupts an object, if only its upload has read it. Nothing can prevent a loss just after a later check.
    pub fn lose(&mut self, key: &str) {
        if self.downloads.get(key) == Some(&1)
            && let Some(bytes) = self.objects.get(key).cloned()
            && self.lost.insert(key.to_owned())
        {
            self.count("fault: object lost while its records are local");
            match self.random.one_in(3) {
                true => self.objects.insert(key.to_owned(), vec![0; bytes.len()].into()),
                false => self.objects.remove(key),
            };
            self.late.retain(|(_, (repeated, _))| repeated != key);
        }
    }

    fn draw_mishap(&mut self) -> Option<Mishap> {
        use Mishap::{Corrupt, Late, LostRequest, LostResponse, SlowRequest, SlowResponse};
        const ALL: [Mishap; 7] = [LostRequest, LostResponse, SlowRequest, SlowResponse, Late, Late, Corrupt];
        self.random.one_in(self.mishap_one_in?).then(|| ALL[self.random.below(ALL.len() as u64) as usize])
    }

    /// The delay of a download. One at a time stalls, so that later epochs overtake its upload, backup or collection.
    /// Manifests stall most often: a backup reads its own just before its commit, and a collector reads them before the groups.
    fn draw_stall(&mut self, object: &[u8]) -> Duration {
        let may_stall = self.mishap_one_in.is_some() && self.stalled_until <= Instant::now();
        let one_in = if is_manifest(object) { 3 } else { 30 };
        if !may_stall || object.len() < STALLED_BYTES_MIN || !self.random.one_in(one_in) {
            return Duration::ZERO;
        }
        self.count("fault: stalled download from the bucket");
        let stall = self.random.ms(STALL_MS);
        self.stalled_until = Instant::now() + stall;
        stall
    }

    /// Whether the response to this download is held.
    fn starts_hold(&mut self, node: u32, key: &str, object: &[u8]) -> bool {
        let is_new_manifest = self.unread_manifest.take_if(|unread| unread == key).is_some();
        let is_held = match &self.hold {
            Some(Hold::Upload(part)) => object.windows(part.len()).any(|window| window == part),
            Some(Hold::NewManifest) => is_new_manifest,
            Some(Hold::ManifestAt(reader)) => *reader == node && is_manifest(object),
            Some(Hold::Held) | None => false,
        };
        if is_held {
            self.hold = Some(Hold::Held);
        }
        is_held
    }

    fn read(&self, key: &str) -> Result<Bytes, BucketError> {
        self.objects.get(key).cloned().ok_or_else(|| BucketError::new(ErrorKind::NotFound, "no such object"))
    }

    fn write(&mut self, (key, bytes): Write, mishap: Option<Mishap>) -> Result<(), BucketError> {
        if bytes.as_deref().is_some_and(is_manifest) {
            self.unread_manifest = Some(key.clone());
        }
        // A repetition delays nothing, so it can be frequent.
        let is_repeated = self.mishap_one_in.is_some() && self.random.one_in(8);
        if is_repeated || mishap == Some(Mishap::Late) {
            self.count("fault: late or repeated write to the bucket");
            self.late.push((Instant::now() + self.random.ms(LATE_MS), (key.clone(), bytes.clone())));
        }
        match mishap {
            Some(Mishap::Late) => return Err(unavailable()),
            Some(Mishap::Corrupt) => self.apply((key, bytes.map(|bytes| bytes.slice(..bytes.len() / 2)))),
            _ => self.apply((key, bytes)),
        }
        Ok(())
    }

    fn apply(&mut self, (key, bytes): Write) {
        tracing::debug!(target: "bucket", key, size_bytes = bytes.as_ref().map(Bytes::len), "a write takes effect");
        self.count(if bytes.is_some() { "objects written" } else { "objects deleted" });
        match bytes {
            Some(bytes) => self.objects.insert(key, bytes),
            None => self.objects.remove(&key),
        };
    }
}

fn is_manifest(object: &[u8]) -> bool {
    serde_json::from_slice::<Manifest>(object).is_ok()
}

fn unavailable() -> BucketError {
    BucketError::new(ErrorKind::Unavailable, "the connection was reset")
}

#[derive(Debug)]
struct Client {
    bucket: Arc<Mutex<SimBucket>>,
    node: u32,
}

type Response<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

impl Client {
    fn request<T: Send + 'static>(
        &self,
        serve: impl FnOnce(&mut SimBucket, Option<Mishap>) -> Result<T, BucketError> + Send + 'static,
    ) -> Response<'_, T> {
        Box::pin(async move {
            let mishap = self.bucket.lock().draw_mishap();
            self.travel(mishap == Some(Mishap::SlowRequest), mishap == Some(Mishap::LostRequest)).await?;
            let response = serve(&mut self.bucket.lock(), mishap);
            self.travel(mishap == Some(Mishap::SlowResponse), mishap == Some(Mishap::LostResponse)).await?;
            response
        })
    }

    async fn download(&self, key: String) -> Result<Bytes, BucketError> {
        let requested = key.clone();
        let bytes = self
            .request(move |bucket, _| {
                *bucket.downloads.entry(requested.clone()).or_default() += 1;
                bucket.read(&requested)
            })
            .await?;
        if key.contains("/data/") {
            let is_held = self.bucket.lock().starts_hold(self.node, &key, &bytes);
            while is_held && self.bucket.lock().hold == Some(Hold::Held) {
                sleep(POLL_INTERVAL).await;
            }
            let stall = self.bucket.lock().draw_stall(&bytes);
            sleep(stall).await;
        }
        Ok(bytes)
    }

    /// Carries a request or a response.
    async fn travel(&self, is_slow: bool, is_lost: bool) -> Result<(), BucketError> {
        if is_slow || is_lost {
            self.bucket.lock().count("fault: slow or lost request to the bucket");
        }
        let latency = self.bucket.lock().random.ms(if is_slow { LATE_MS } else { LATENCY_MS });
        sleep(latency).await;
        while self.outage().is_some_and(|outage| outage.hangs) {
            sleep(POLL_INTERVAL).await;
        }
        if is_lost || self.outage().is_some() { Err(unavailable()) } else { Ok(()) }
    }

    fn outage(&self) -> Option<Outage> {
        self.bucket.lock().outage.filter(|outage| outage.node.is_none_or(|node| node == self.node))
    }
}

impl Store for Client {
    fn put(&self, key: String, parts: Vec<Bytes>) -> Response<'_, ()> {
        self.request(move |bucket, mishap| bucket.write((key, Some(parts.concat().into())), mishap))
    }

    fn get(&self, key: String, range: Option<Range<u64>>) -> Response<'_, Bytes> {
        let Some(range) = range else { return Box::pin(self.download(key)) };
        self.request(move |bucket, mishap| {
            let bytes = bucket.read(&key)?;
            if range.end - range.start > 1 {
                bucket.count(TIERED_READS);
            }
            let [start, end] = [range.start, range.end].map(|position| bytes.len().min(position as usize));
            let mut part = bytes[start..end].to_vec();
            if mishap == Some(Mishap::Corrupt) && start < end {
                part[bucket.random.below((end - start) as u64) as usize] ^= 1;
            }
            Ok(part.into())
        })
    }

    fn list(&self, dir: String) -> Response<'_, Vec<(String, u64)>> {
        self.request(move |bucket, _| {
            let in_dir = bucket.objects.iter().filter_map(|(key, bytes)| {
                let (parent, name) = key.rsplit_once('/')?;
                (parent == dir).then(|| (name.to_owned(), bytes.len() as u64))
            });
            Ok(in_dir.rev().collect())
        })
    }

    fn delete(&self, key: String) -> Response<'_, ()> {
        self.request(move |bucket, mishap| bucket.write((key, None), mishap))
    }

    fn copy(&self, from: String, to: String) -> Response<'_, ()> {
        self.request(move |bucket, mishap| bucket.write((to, Some(bucket.read(&from)?)), mishap))
    }
}

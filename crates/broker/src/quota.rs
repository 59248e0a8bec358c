//! The limiter that enforces client quotas on one node, for all front ends.
//!
//! Clients that share a quota share a token bucket. A bucket refills at the quota's rate and holds at most [`BURST`] of
//! it. A request may overdraw the bucket. The throttle time is the time until the balance is zero again.
//!
//! Amounts are bytes, microseconds of request time, or partitions.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use duolog_types::{ClientQuotas, QuotaKind, QuotaName};
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use crate::monitoring::prometheus::{Histogram, Indexed};

/// How much unused quota a bucket saves. Kafka's default measurement window allows the same burst.
const BURST: Duration = Duration::from_secs(10);
/// Longest throttle time. It bounds how long a throttled connection outlives its client or its quota.
const THROTTLE_MS_MAX: f64 = 300_000.0;
/// Longest throttle time for request time, as in Kafka. A longer one could end the session of a group member.
const REQUEST_THROTTLE_MAX: Duration = Duration::from_secs(1);
const KINDS: usize = QuotaKind::ALL.len();
/// Limit on buckets, because clients choose their ids. A bucket takes about 50 bytes.
const BUCKETS_MAX: usize = 100_000;
/// Beyond the limit, new clients share this many buckets, so that many ids do not evade a quota.
const OVERFLOW_BUCKETS: u64 = 1_024;
/// Minimum interval between scans for buckets to drop.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The quota that applies to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    kind: QuotaKind,
    /// In the unit of the kind.
    rate: u64,
    /// A keyed hash of the kind and of the names that select the bucket.
    bucket: u64,
}

impl Quota {
    /// Bytes that a client may transfer at once after it was idle.
    #[must_use]
    pub fn burst_bytes(&self) -> u64 {
        self.rate.saturating_mul(BURST.as_secs())
    }

    fn amount_per_second(&self) -> f64 {
        let value = self.kind.value_of(self.rate);
        // One percent of a second is 10,000 microseconds.
        if self.kind == QuotaKind::Request { value * 10_000.0 } else { value }
    }
}

/// Values by one part of an entity.
#[derive(Default)]
struct ByName<T> {
    named: HashMap<String, T>,
    default: T,
    absent: T,
}

impl<T: Default> ByName<T> {
    fn slot(&mut self, part: Option<&QuotaName>) -> &mut T {
        match part {
            Some(QuotaName::Named(name)) => self.named.entry(name.clone()).or_default(),
            Some(QuotaName::Default) => &mut self.default,
            None => &mut self.absent,
        }
    }

    /// The values that match a name, in order of precedence. Each comes with the name if the name selects the bucket.
    fn matches<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a T, Option<&'a str>)> {
        let named = self.named.get(name).map(|value| (value, Some(name)));
        named.into_iter().chain([(&self.default, Some(name)), (&self.absent, None)])
    }
}

/// Rates by user, client id and kind.
type Rates = ByName<ByName<[Option<u64>; KINDS]>>;

struct Bucket {
    /// Negative while the clients are throttled.
    balance: f64,
    /// Amount per second.
    rate: f64,
    updated: Instant,
}

impl Bucket {
    fn capacity(&self) -> f64 {
        self.rate * BURST.as_secs_f64()
    }

    fn balance_at(&self, now: Instant) -> f64 {
        (self.balance + self.rate * now.duration_since(self.updated).as_secs_f64()).min(self.capacity())
    }

    /// Rounded up to milliseconds, so that a client that waits this long is no longer throttled.
    fn throttle(&self) -> Duration {
        Duration::from_millis((-self.balance * 1_000.0 / self.rate).ceil().clamp(0.0, THROTTLE_MS_MAX) as u64)
    }
}

#[derive(Default)]
struct Buckets {
    by_key: HashMap<u64, Bucket>,
    swept: Option<Instant>,
}

impl Buckets {
    /// The bucket of a quota, refilled until now.
    fn current(&mut self, quota: Quota, now: Instant) -> &mut Bucket {
        let rate = quota.amount_per_second();
        let mut key = quota.bucket;
        if self.by_key.len() >= BUCKETS_MAX && !self.by_key.contains_key(&key) {
            if self.swept.is_none_or(|swept| now.duration_since(swept) >= SWEEP_INTERVAL) {
                // A full bucket equals a new one.
                self.by_key.retain(|_, bucket| bucket.balance_at(now) < bucket.capacity());
                self.swept = Some(now);
            }
            if self.by_key.len() >= BUCKETS_MAX {
                key %= OVERFLOW_BUCKETS;
            }
        }
        let bucket = self.by_key.entry(key).or_insert(Bucket { balance: f64::INFINITY, rate, updated: now });
        bucket.rate = rate;
        bucket.balance = bucket.balance_at(now);
        bucket.updated = now;
        bucket
    }

    fn charge(&mut self, quota: Quota, amount: usize, now: Instant) -> Duration {
        let bucket = self.current(quota, now);
        bucket.balance -= amount as f64;
        if quota.kind == QuotaKind::Request {
            // Short pauses may never repay the debt, so it is limited.
            bucket.balance = bucket.balance.max(-bucket.capacity());
            return bucket.throttle().min(REQUEST_THROTTLE_MAX);
        }
        bucket.throttle()
    }

    fn reserve(&mut self, quota: Quota, amount: usize, wait_max: Duration, now: Instant) -> Result<Duration, Duration> {
        let bucket = self.current(quota, now);
        let wait = bucket.throttle();
        if wait > wait_max {
            return Err(wait);
        }
        bucket.balance -= amount as f64;
        Ok(wait)
    }
}

/// The quotas of the cluster, and their use on this node.
#[derive(Default)]
pub struct QuotaLimiter {
    /// Whether any quota of a kind is set. Without one, a request reads only this flag.
    is_active: [AtomicBool; KINDS],
    rates: RwLock<Rates>,
    hasher: RandomState,
    buckets: Mutex<Buckets>,
    throttles: Indexed<Histogram, KINDS>,
}

impl QuotaLimiter {
    /// Replaces the quotas. Buckets keep their balance, and refill at the new rate.
    pub fn configure(&self, quotas: &ClientQuotas) {
        let mut all = Rates::default();
        for (entity, rates) in quotas.iter() {
            *all.slot(entity.user.as_ref()).slot(entity.client_id.as_ref()) =
                QuotaKind::ALL.map(|kind| rates.get(&kind).copied());
        }
        *self.rates.write() = all;
        for kind in QuotaKind::ALL {
            let is_set = quotas.iter().any(|(_, rates)| rates.contains_key(&kind));
            self.is_active[kind as usize].store(is_set, Ordering::Relaxed);
        }
    }

    /// The most specific quota of a client, by Kafka's precedence. `client_id` is called only if some quota is set.
    pub fn quota<S: AsRef<str>>(&self, kind: QuotaKind, user: &str, client_id: impl FnOnce() -> S) -> Option<Quota> {
        if !self.is_active[kind as usize].load(Ordering::Relaxed) {
            return None;
        }
        let (client_id, all) = (client_id(), self.rates.read());
        for (of_user, user) in all.matches(user) {
            for (rates, client_id) in of_user.matches(client_id.as_ref()) {
                if let Some(rate) = rates[kind as usize] {
                    return Some(Quota { kind, rate, bucket: self.hasher.hash_one((kind, user, client_id)) });
                }
            }
        }
        None
    }

    /// How long the client must wait until it is within its quota.
    #[must_use]
    pub fn throttle(&self, quota: Quota) -> Duration {
        self.charge(quota, 0)
    }

    /// Counts an amount against a quota, and returns the throttle time that results.
    pub fn charge(&self, quota: Quota, amount: usize) -> Duration {
        self.buckets.lock().charge(quota, amount, Instant::now())
    }

    /// Counts an amount that the caller uses after the returned wait, which is the throttle time of earlier amounts.
    ///
    /// # Errors
    /// The throttle time, if it exceeds `wait_max`. Nothing is counted then.
    pub fn reserve(&self, quota: Quota, amount: usize, wait_max: Duration) -> Result<Duration, Duration> {
        self.buckets.lock().reserve(quota, amount, wait_max, Instant::now())
    }

    /// Records in the metrics that a request was throttled for this long. Zero is ignored.
    pub fn count_throttle(&self, quota: Quota, throttle: Duration) {
        if !throttle.is_zero() {
            self.throttles.at(quota.kind as usize).observe(throttle);
        }
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let throttles = self.throttles.labelled("quota", |index| QuotaKind::ALL[index].key().to_owned());
        registry.register("quota_throttle_seconds", "Throttle times of requests over a client quota", throttles);
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::QuotaEntity;

    use super::*;

    /// Produce quotas by user and client id. "*" is the default, and "-" an absent part.
    fn quotas(rates: &[(&str, &str, u64)]) -> ClientQuotas {
        let mut quotas = ClientQuotas::default();
        for &(user, client_id, rate) in rates {
            let part = |name: &str| match name {
                "-" => None,
                "*" => Some(QuotaName::Default),
                name => Some(QuotaName::Named(name.to_owned())),
            };
            let entity = QuotaEntity { user: part(user), client_id: part(client_id) };
            quotas.alter(entity, &[(QuotaKind::Produce, Some(rate))]).unwrap();
        }
        quotas
    }

    fn limiter(rates: &[(&str, &str, u64)]) -> QuotaLimiter {
        let limiter = QuotaLimiter::default();
        limiter.configure(&quotas(rates));
        limiter
    }

    fn quota(limiter: &QuotaLimiter, user: &str, client_id: &str) -> Quota {
        limiter.quota(QuotaKind::Produce, user, || client_id).unwrap()
    }

    #[test]
    fn precedence_is_kafkas() {
        let order = [
            ("u", "c", 1),
            ("u", "*", 2),
            ("u", "-", 3),
            ("*", "c", 4),
            ("*", "*", 5),
            ("*", "-", 6),
            ("-", "c", 7),
            ("-", "*", 8),
        ];
        for (first, (_, _, rate)) in order.iter().enumerate() {
            assert_eq!(quota(&limiter(&order[first..]), "u", "c").rate, *rate);
        }
        assert_eq!(limiter(&order).quota(QuotaKind::Consume, "u", || "c"), None);
        assert_eq!(limiter(&order[..3]).quota(QuotaKind::Produce, "other", || "c"), None);
    }

    #[test]
    fn clients_share_a_bucket_if_they_differ_only_in_an_absent_part() {
        for (user, client_id, expected) in
            [("*", "-", [true, false]), ("-", "*", [false, true]), ("*", "*", [false, false])]
        {
            let limiter = limiter(&[(user, client_id, 1)]);
            let others = [quota(&limiter, "u", "other"), quota(&limiter, "other", "c")];
            assert_eq!(others.map(|other| other == quota(&limiter, "u", "c")), expected, "{user} {client_id}");
        }
    }

    #[test]
    fn throttle_time_repays_the_bytes_beyond_the_burst() {
        let mut buckets = Buckets::default();
        let start = Instant::now();
        let mut charge = |rate, bytes, second| {
            let quota = Quota { kind: QuotaKind::Produce, rate, bucket: 7 };
            buckets.charge(quota, bytes, start + Duration::from_secs(second)).as_millis()
        };
        assert_eq!(charge(1_000, 10_000, 0), 0);
        assert_eq!(charge(1_000, 2_000, 0), 2_000);
        assert_eq!(charge(1_000, 0, 2), 0);
        assert_eq!(charge(1_000, 14_000, 3_600), 4_000, "idle time saves only one burst");
        assert_eq!(charge(4_000, 0, 3_600), 1_000, "a new rate applies to the old balance");
    }

    #[test]
    fn rejected_reservation_is_not_counted() {
        let mut buckets = Buckets::default();
        let now = Instant::now();
        let quota = Quota { kind: QuotaKind::Produce, rate: 1_000, bucket: 7 };
        let [none, one, two] = [0, 1, 2].map(Duration::from_secs);
        let waits = [11_000, 1_000, 1_000, 1_000].map(|bytes| buckets.reserve(quota, bytes, one, now));
        assert_eq!(waits, [Ok(none), Ok(one), Err(two), Err(two)]);
    }

    #[test]
    fn new_client_ids_neither_grow_memory_nor_evade_the_quota() {
        let limiter = limiter(&[("-", "*", 1_000)]);
        let mut buckets = Buckets::default();
        let now = Instant::now();
        let of = |id: usize| quota(&limiter, "u", &id.to_string());
        let throttled = (0..BUCKETS_MAX + 5_000).filter(|id| !buckets.charge(of(*id), 10_000, now).is_zero()).count();
        assert!(throttled >= 5_000 - OVERFLOW_BUCKETS as usize, "{throttled}");
        assert!(buckets.by_key.len() <= BUCKETS_MAX + OVERFLOW_BUCKETS as usize);
        assert_eq!(buckets.charge(of(usize::MAX), 10_000, now + BURST * 100), Duration::ZERO);
        assert_eq!(buckets.by_key.len(), 1);
    }

    #[test]
    fn request_time_has_a_short_throttle_and_a_limited_debt() {
        let mut buckets = Buckets::default();
        let now = Instant::now();
        let kind = QuotaKind::Request;
        let quota = Quota { kind, rate: kind.rate_of(0.5).unwrap(), bucket: 7 };
        let throttles = [50_000, 1_000, 9_000_000].map(|micros| buckets.charge(quota, micros, now).as_millis());
        assert_eq!(throttles, [0, 200, 1_000]);
        assert_eq!(buckets.charge(quota, 0, now + BURST), Duration::ZERO);
    }
}

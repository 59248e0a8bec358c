//! The backup policy. The leader of the system group writes the backups that are due, and deletes those that have expired.

use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, backup};
use duolog_types::bucket::{BackupPolicy, BackupSummary, BucketState};
use duolog_types::{BrokerGroupId, TimestampMs};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::backups::BACKUPS_MAX;
use super::jobs::BACKUP;
use super::service::{BucketService, Chore};
use crate::bucket::BackupError;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Older partial backups expire under any policy.
const PARTIAL_BACKUPS_MAX: usize = 100;

/// Runs until shutdown. A leader change does not interrupt a round.
pub(super) async fn run(service: BucketService) {
    let mut term = service.replicas.system().subscribe_term();
    loop {
        let leads = term.borrow_and_update().is_some();
        let result = if leads { service.follow_policy().await } else { Ok(()) };
        service.record(Chore::Schedule, result.as_ref().err());
        let is_active = result.is_ok() && service.state().is_ok_and(|state| state.policy != BackupPolicy::default());
        // The slow round also finds a policy that was set during a leader change.
        let pause = if is_active { ROUND_INTERVAL } else { service.check_interval() };
        tokio::select! {
            biased;
            changed = term.changed() => if changed.is_err() { return },
            () = service.local.policy_changed.notified() => {}
            () = sleep(pause), if leads => {}
        }
    }
}

impl BucketService {
    /// Replaces the schedule and the retention of backups.
    ///
    /// # Errors
    /// `Invalid` for a value out of range. `Failed` if a new schedule finds the bucket unusable.
    pub fn set_policy(&self, policy: BackupPolicy) -> BoxFuture<'_, Result<(), BackupError>> {
        Box::pin(async move {
            if policy.interval_ms == Some(0) || policy.keep_ms == Some(0) {
                return Err(BackupError::Invalid("the interval and the age of backups must be above zero".to_owned()));
            }
            if let Some(count) = policy.keep_count.filter(|count| !(1..BACKUPS_MAX).contains(&(*count as usize))) {
                return Err(BackupError::Invalid(format!(
                    "cannot keep {count} backups: expected 1 to {}",
                    BACKUPS_MAX - 1
                )));
            }
            if policy.interval_ms.is_some() && self.state()?.policy.interval_ms.is_none() {
                self.bucket()?;
                self.replicas.upload_target().await.map_err(BackupError::Failed)?;
            }
            self.replicas.cluster.calls().call_leader(BrokerGroupId::SYSTEM, SetPolicy(policy)).await
        })
    }

    /// The policy, with every change that was committed before this call.
    ///
    /// # Errors
    /// The system group has no quorum.
    pub fn current_policy(&self) -> BoxFuture<'_, Result<BackupPolicy, BackupError>> {
        Box::pin(async move { Ok(self.replicas.current_bucket_state().await?.policy) })
    }

    async fn follow_policy(&self) -> Result<(), BackupError> {
        // A bucket that refuses deletions must not stop the backups, nor a full one the expiry.
        let written = self.back_up_if_due().await;
        written.and(self.expire_backups().await)
    }

    /// After a partial backup, the next one is due as soon as the missing groups have leaders.
    async fn is_due(&self, state: BucketState) -> bool {
        let now = self.replicas.clock().now();
        let Some(due_at) = next_backup_at(&state, now) else { return false };
        let missing = state.own_backups().next_back().map_or(&[][..], |newest| &newest.missing_groups);
        let leaders: Vec<_> = missing.iter().map(|group| self.replicas.cluster.leader_last(*group)).collect();
        due_at <= now || !leaders.is_empty() && join_all(leaders).await.iter().all(Option::is_some)
    }

    async fn back_up_if_due(&self) -> Result<(), BackupError> {
        if !self.is_due(self.state()?).await {
            return Ok(());
        }
        let turn = self.take_turn().await;
        // The previous turn may have been a backup.
        if self.is_due(self.replicas.current_bucket_state().await?).await
            && self.leads()
            && let (job, Some(progress)) = self.begin_job(rand::random(), BACKUP)
        {
            let result = self.write_backup(turn, progress).await;
            self.end_job(&job, result.clone().map(Into::into));
            result?;
        }
        Ok(())
    }

    async fn expire_backups(&self) -> Result<(), BackupError> {
        let state = self.state()?;
        let now = self.replicas.clock().confirmed();
        let (Some(newest), Ok(bucket)) = (state.own_backups().next_back(), self.bucket()) else { return Ok(()) };
        // Its writer may have failed after the commit. The older backups are then the only ones that a restore finds.
        if newest.manifest.id.epoch > self.local.published_epoch.load(Ordering::Relaxed) {
            self.replicas.upload_target().await.map_err(BackupError::Failed)?;
            if self.state()?.backups.contains(newest) {
                self.publish(newest).await?;
            }
        }
        let due = expired(&state, now);
        if due.is_empty() || self.replicas.has_recovery_hold() {
            return Ok(());
        }
        self.check_writers().await?.check_deletion()?;
        // A restore must also find the newest backup that has all broker groups.
        if let [_, whole] = &super::backups::newest(&self.state()?)[..] {
            self.publish(whole).await?;
        }
        let remove = |state: &mut BucketState| {
            // The policy or the backups may have changed.
            let still_due = expired(state, now);
            state.backups.retain(|backup| !(due.contains(backup) && still_due.contains(backup)));
            Ok(())
        };
        let kept = self.replicas.update_bucket_state(&remove).await?.backups;
        for summary in &due {
            if !kept.contains(summary) {
                backup::unpublish(bucket, &summary.id).await?;
                tracing::info!(backup = summary.id, "deleted an expired backup");
            }
        }
        Ok(())
    }
}

/// When the next backup is due, which may be in the past. The first one is due at once.
pub(super) fn next_backup_at(state: &BucketState, now: TimestampMs) -> Option<TimestampMs> {
    let interval_ms = state.policy.interval_ms?;
    Some(
        state
            .own_backups()
            .next_back()
            .map_or(now, |newest| TimestampMs(newest.taken_at.0.saturating_add_unsigned(interval_ms))),
    )
}

/// How long a backup that starts now yields to clients: until the schedule is half an interval late. `None` without a schedule.
pub(super) fn urgent_after(state: &BucketState, now: TimestampMs) -> Option<Duration> {
    let late_at_ms = next_backup_at(state, now)?.0.saturating_add_unsigned(state.policy.interval_ms? / 2);
    Some(Duration::from_millis(u64::try_from(late_at_ms.saturating_sub(now.0)).unwrap_or(0)))
}

/// The newest backup that lacks nothing.
pub(crate) fn last_complete(state: &BucketState) -> Option<&BackupSummary> {
    state.own_backups().rfind(|backup| backup.warnings.is_empty())
}

/// The backups that have expired, oldest first. Age counts only with a confirmed time. A partial backup replaces only partial ones.
/// The last complete backup stays, because it may have the only copy of what the later ones lack.
fn expired(state: &BucketState, now: Option<TimestampMs>) -> Vec<BackupSummary> {
    let BackupPolicy { keep_count, keep_ms, .. } = state.policy;
    let kept = last_complete(state);
    let mut later_whole = 0;
    let mut later_partial = 0;
    let mut expired = Vec::new();
    for backup in state.own_backups().rev() {
        let successors = later_whole + if backup.is_partial() { later_partial } else { 0 };
        let is_surplus = keep_count.is_some_and(|count| successors >= count as usize)
            || backup.is_partial() && later_partial >= PARTIAL_BACKUPS_MAX;
        let is_old = keep_ms.zip(now).is_some_and(|(ms, now)| backup.taken_at.0.saturating_add_unsigned(ms) < now.0);
        if (is_surplus || is_old) && successors > 0 && Some(backup) != kept {
            expired.push(backup.clone());
        }
        if backup.is_partial() {
            later_partial += 1;
        } else {
            later_whole += 1;
        }
    }
    expired.reverse();
    expired
}

/// Commits a policy, and wakes the schedule of the called node.
#[derive(Serialize, Deserialize)]
pub(super) struct SetPolicy(BackupPolicy);

impl Call for SetPolicy {
    const NAME: &'static str = "bucket.set_policy";
    type Service = BucketService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(20))
    }

    async fn serve(self, service: &BucketService) -> CallResult<Self> {
        let set = |state: &mut BucketState| {
            state.policy = self.0;
            Ok(())
        };
        service.replicas.update_bucket_state(&set).await?;
        service.local.policy_changed.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::FeatureLevel;
    use duolog_types::bucket::{ObjectId, ObjectRef};

    use super::*;

    fn backups() -> [BackupSummary; 3] {
        [100, 200, 300].map(|time| BackupSummary {
            feature_level: FeatureLevel::FIRST,
            id: time.to_string(),
            cluster_name: String::new(),
            prefix: String::new(),
            taken_at: TimestampMs(time),
            manifest: ObjectRef { id: ObjectId { epoch: 1, random: 0 }, size_bytes: 0, checksum: 0 },
            size_bytes: 0,
            uploaded_bytes: 0,
            tiered_bytes: 0,
            with_uncommitted: false,
            warnings: Vec::new(),
            missing_groups: Vec::new(),
            is_adopted: false,
        })
    }

    #[test]
    fn a_backup_yields_until_the_schedule_is_half_an_interval_late() {
        // The backups are from the times 100, 200 and 300.
        for (interval_ms, count, now, expected_ms) in [
            (None, 3, 900, None),
            (Some(100), 0, 900, Some(50)),
            (Some(100), 3, 300, Some(150)),
            (Some(100), 3, 420, Some(30)),
            (Some(100), 3, 900, Some(0)),
        ] {
            let policy = BackupPolicy { interval_ms, ..BackupPolicy::default() };
            let state = BucketState { policy, backups: backups()[..count].to_vec(), ..BucketState::default() };
            assert_eq!(urgent_after(&state, TimestampMs(now)), expected_ms.map(Duration::from_millis), "at {now}");
        }
    }

    #[test]
    fn incomplete_backups_do_not_replace_the_last_complete_one() {
        let mut backups = backups();
        backups[1..].iter_mut().for_each(|backup| backup.warnings.push("an object is lost".to_owned()));
        let policy = BackupPolicy { interval_ms: None, keep_count: Some(1), keep_ms: Some(1) };
        let state = BucketState { policy, backups: backups.to_vec(), ..BucketState::default() };
        assert_eq!(expired(&state, Some(TimestampMs(900))), &backups[1..2]);
    }

    #[test]
    fn partial_backups_replace_only_partial_ones_and_adopted_ones_stay() {
        // A backup is complete, partial or adopted.
        let many = format!("c{}", "p".repeat(PARTIAL_BACKUPS_MAX + 1));
        for (kinds, keep_count, keep_ms, expected) in [
            ("ccppp", Some(2), None, &["2"][..]),
            ("cpp", None, Some(1), &["1"]),
            ("cpc", Some(1), None, &["0", "1"]),
            ("aca", Some(1), Some(1), &[]),
            (&many, None, None, &["1"]),
        ] {
            let backups = kinds.char_indices().map(|(at, kind)| BackupSummary {
                id: at.to_string(),
                missing_groups: Vec::from_iter((kind == 'p').then_some(BrokerGroupId(1))),
                is_adopted: kind == 'a',
                ..backups()[0].clone()
            });
            let policy = BackupPolicy { interval_ms: None, keep_count, keep_ms };
            let state = BucketState { policy, backups: backups.collect(), ..BucketState::default() };
            let ids = expired(&state, Some(TimestampMs(900))).into_iter().map(|backup| backup.id);
            assert_eq!(Vec::from_iter(ids), expected, "{kinds}");
        }
    }

    #[test]
    fn backups_expire_by_count_and_by_confirmed_age_except_the_newest() {
        let backups = backups();
        for (keep_count, keep_ms, now, expected) in [
            (None, None, Some(900), 0),
            (Some(5), None, Some(900), 0),
            (Some(2), None, None, 1),
            (None, Some(100), Some(300), 1),
            (Some(2), Some(100), Some(301), 2),
            (None, Some(1), Some(900), 2),
            (None, Some(1), None, 0),
            (None, Some(u64::MAX), Some(900), 0),
        ] {
            let policy = BackupPolicy { interval_ms: None, keep_count, keep_ms };
            let state = BucketState { policy, backups: backups.to_vec(), ..BucketState::default() };
            assert_eq!(expired(&state, now.map(TimestampMs)), &backups[..expected], "{policy:?} at {now:?}");
        }
    }
}

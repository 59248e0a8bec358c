//! `duolog link status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use duolog_admin_api::{LinkStatus, LinkView, MirrorPartitionStatus, MirrorState, MirrorTopicStatus};

use super::{LinkArgs, POLL_INTERVAL};
use crate::connection::{Api, Retry};
use crate::terminal::exit::Exit;
use crate::terminal::output::{ProgressLines, Table, count, or_dash, or_unknown, printable, size, word};
use crate::terminal::time::{format_duration, format_elapsed};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link status old
  duolog link status old --topic orders
  duolog link status old --wait

LAG counts the offsets that are not copied yet. BEHIND is the time since the link was last caught up.
SKIPPED counts the offsets that the source deleted before they were copied. LATE counts those that only the source has after a promotion.
The exit code is 1 if the link is failing, or if a topic is missing, has stopped, differs or has late offsets.
With --wait, it is also 1 for a paused link.")]
pub struct StatusCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// Show only this topic, with its partitions.
    #[arg(short, long)]
    topic: Option<String>,
    /// Show the progress until the link has copied what the source has now.
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(StatusCommand { link, topic, wait }: StatusCommand) -> anyhow::Result<Exit> {
    let api = link.connection.api().await?;
    let selected = topic.as_slice();
    let status = match wait {
        true => catch_up(&api.with(api.limit(), Retry::Always), &link, selected).await?,
        false => link.status(&api, selected).await?,
    };
    link.output.print(&status, report(&status, topic.is_some()).trim_end())?;
    let state = state_of(&status, selected);
    let differs = status.topics.iter().any(|topic| topic.late_offsets > Some(0) || topic.problem.is_some());
    let needs_attention = state >= MirrorState::Failing || differs || (wait && status.link.paused);
    Ok(if needs_attention { Exit::Degraded } else { Exit::Success })
}

/// The state of the selected topic, or else of the link.
fn state_of(status: &LinkStatus, selected: &[String]) -> MirrorState {
    status.topics.first().filter(|_| !selected.is_empty()).map_or(status.state, |topic| topic.state)
}

/// Polls until the link has caught up, or cannot without an operator.
async fn catch_up(api: &Api, link: &LinkArgs, selected: &[String]) -> anyhow::Result<LinkStatus> {
    let mut targets = BTreeMap::<(String, u32), Target>::new();
    let mut progress = ProgressLines::default();
    let started_at = Instant::now();
    loop {
        let waited = started_at.elapsed();
        let mut status = link.status(api, &[]).await?;
        // The first pass creates the topics.
        let has_synced = status.sync_age_ms.is_some();
        if has_synced || status.link.paused {
            link.select(&mut status, selected)?;
        }
        let state = if has_synced { state_of(&status, selected) } else { status.state };
        let mut done = 0;
        let mut total = 0;
        for topic in &status.topics {
            for row in &topic.partitions {
                let target = targets.entry((topic.name.clone(), row.partition)).or_default();
                done += usize::from(target.is_reached(row, waited));
            }
            total += topic.partitions.len();
        }
        let has_caught_up = done == total && state != MirrorState::Failing;
        let needs_operator = state >= MirrorState::Stopped && (has_synced || selected.is_empty());
        if status.link.paused || needs_operator || (has_synced && has_caught_up) {
            return Ok(status);
        }
        let lag = or_unknown(status.topics.iter().map(|topic| topic.lag).sum::<Option<i64>>());
        let problem = problems(&status).first().map(|problem| format!("; {problem}")).unwrap_or_default();
        progress.show(&format!(
            "{}: {done} of {} caught up, lag {lag}{problem}",
            word(state),
            count(total as u64, "partition")
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The offset that a partition must reach. The lag of a busy source may never be 0.
#[derive(Default)]
struct Target {
    /// The source's end at the first poll. The link may have read it before the command started.
    first_end: Option<i64>,
    /// The first end that the link has read since then.
    offset: Option<i64>,
}

impl Target {
    fn is_reached(&mut self, partition: &MirrorPartitionStatus, waited: Duration) -> bool {
        let (MirrorState::Copying, Some(end), Some(source_end)) =
            (partition.state, partition.end, partition.source_end)
        else {
            return partition.state == MirrorState::Promoted;
        };
        let is_recent = partition.lag_ms.is_some_and(|ms| Duration::from_millis(ms) < waited);
        if is_recent || source_end != *self.first_end.get_or_insert(source_end) {
            self.offset.get_or_insert(source_end);
        }
        self.offset.is_some_and(|offset| end >= offset)
    }
}

fn report(status: &LinkStatus, shows_partitions: bool) -> String {
    let mut lines = vec![format!(
        "link {}: {}, {}, {} promoted, lag {}",
        status.link.name,
        word(status.state),
        count(status.mirror_topics as u64, "mirror topic"),
        status.promoted_topics,
        or_unknown(status.lag)
    )];
    lines.extend(settings(&status.link).iter().map(|line| printable(line)));
    lines.push(format!("{}\n", last_sync(status)));
    if let Some(first) = status.topics.first() {
        lines.push(topic_table(&status.topics).to_string());
        if shows_partitions {
            lines.push(partition_table(&first.partitions).to_string());
        }
    }
    lines.extend(problems(status).iter().map(|problem| format!("problem: {}", printable(problem))));
    lines.join("\n")
}

fn last_sync(status: &LinkStatus) -> String {
    let Some(age) = status.sync_age_ms else { return "no sync has completed yet".to_owned() };
    let groups = count(status.groups as u64, "group");
    let commit_age = or_unknown(status.commit_age_ms.map(elapsed));
    let line = format!("last sync {} ago, with the offsets of {groups}, age {commit_age}", elapsed(age));
    match &status.awaited_topics[..] {
        [] => line,
        [only] => format!("{line}\nnewer offsets wait for topic {}", printable(only)),
        [first, more @ ..] => {
            format!("{line}\nnewer offsets wait for topic {} and {} more", printable(first), more.len())
        }
    }
}

/// The time since all these topics were caught up.
pub(super) fn behind(topics: &[MirrorTopicStatus]) -> String {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let ms = partitions.try_fold(0, |max, partition| Some(partition.lag_ms?.max(max)));
    or_unknown(ms.filter(|_| topics.iter().all(|topic| topic.state != MirrorState::Missing)).map(elapsed))
}

fn settings(link: &LinkView) -> [String; 3] {
    let pattern = |included: &str, excluded: &str| match (included, excluded) {
        ("", _) => "none".to_owned(),
        (_, "") => format!("'{included}'"),
        _ => format!("'{included}' except '{excluded}'"),
    };
    let transport = if link.tls { "TLS" } else { "plaintext" };
    let user = link.username.as_ref().map(|name| format!(", user {name}")).unwrap_or_default();
    let topics = pattern(&link.topics, &link.exclude_topics);
    let groups = pattern(&link.groups, &link.exclude_groups);
    let throttle = match link.throttle_bytes_per_second {
        0 => "no throttle".to_owned(),
        rate => format!("throttle {}/s per node", size(rate)),
    };
    let interval = format_duration(Duration::from_millis(link.sync_interval_ms));
    [
        format!("source {}, cluster {}, {transport}{user}", link.bootstrap.join(","), link.source_cluster_id),
        format!("topics {topics}, groups {groups}, {} ACLs", if link.acls { "with" } else { "without" }),
        format!("{throttle}, sync every {interval}, skip deleted {}", pattern(&link.skip_deleted, "")),
    ]
}

fn topic_table(topics: &[MirrorTopicStatus]) -> Table {
    let mut table = Table::new(&["TOPIC", "STATE", ">PARTITIONS", ">LAG", ">BEHIND", ">SKIPPED", ">LATE"]).unwrapped(0);
    for topic in topics {
        table.row(vec![
            topic.name.clone(),
            word(topic.state),
            topic.partitions.len().to_string(),
            or_unknown(topic.lag),
            or_dash((topic.state != MirrorState::Promoted).then(|| behind(std::slice::from_ref(topic)))),
            topic.partitions.iter().map(|partition| partition.skipped).sum::<i64>().to_string(),
            or_unknown(topic.late_offsets),
        ]);
    }
    table
}

fn partition_table(partitions: &[MirrorPartitionStatus]) -> Table {
    let mut table = Table::new(&[">PARTITION", "STATE", ">END", ">SOURCE END", ">LAG", ">BEHIND", ">SKIPPED"]);
    for row in partitions {
        table.row(vec![
            row.partition.to_string(),
            word(row.state),
            or_unknown(row.end),
            or_unknown(row.source_end),
            or_unknown(row.lag),
            or_dash((row.state != MirrorState::Promoted).then(|| or_unknown(row.lag_ms.map(elapsed)))),
            row.skipped.to_string(),
        ]);
    }
    table
}

/// The problems of the link and its partitions. An unreachable source gives all partitions the same one, which is listed once.
fn problems(status: &LinkStatus) -> Vec<String> {
    let mut affected = BTreeMap::<&str, Vec<String>>::new();
    for topic in &status.topics {
        for row in &topic.partitions {
            if let Some(problem) = &row.problem {
                affected.entry(problem).or_default().push(format!("{}-{}", topic.name, row.partition));
            }
        }
    }
    let of_partitions = affected.into_iter().map(|(problem, partitions)| match partitions.len() - 1 {
        0 => format!("partition {}: {problem}", partitions[0]),
        more => format!("partition {} and {more} more: {problem}", partitions[0]),
    });
    status.problems.iter().cloned().chain(of_partitions).collect()
}

fn elapsed(ms: u64) -> String {
    format_elapsed(0, ms.cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls once per second. Each poll has the mirror's end, the source's end and `lag_ms`.
    fn reached(polls: [(i64, i64, u64); 3]) -> [bool; 3] {
        let mut target = Target::default();
        let mut waited = Duration::ZERO;
        polls.map(|(end, source_end, lag_ms)| {
            let partition = MirrorPartitionStatus {
                partition: 0,
                state: MirrorState::Copying,
                start: None,
                end: Some(end),
                source_end: Some(source_end),
                lag: None,
                lag_ms: Some(lag_ms),
                contact_age_ms: None,
                skipped: 0,
                problem: None,
            };
            waited += Duration::from_secs(1);
            target.is_reached(&partition, waited)
        })
    }

    #[test]
    fn wait_ends_although_the_source_keeps_growing() {
        assert_eq!(reached([(5, 10, 7_000), (10, 20, 8_000), (20, 30, 9_000)]), [false, false, true]);
    }

    #[test]
    fn wait_ignores_a_contact_from_before_its_start() {
        assert_eq!(reached([(3, 3, 7_000), (3, 3, 8_000), (3, 3, 500)]), [false, false, true]);
    }
}

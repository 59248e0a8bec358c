//! `duolog link promote`.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use clap::Args;
use duolog_admin_api::{MirrorState, MirrorTopicStatus, PromoteTopics, PromotionResult, Promotions};

use super::{LinkArgs, POLL_INTERVAL, with_source_limit};
use crate::connection::{Api, Retry};
use crate::terminal::output::{Out, ProgressLines, count, or_unknown, printable};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link promote old orders payments
  duolog link promote old --all --yes
  duolog link promote primary --all --accept-loss

Stop the topics' producers and consumers at the source first. The command waits until the link has copied the last records.
A topic that still grows at the source, or has an open transaction there, stays a mirror. The exit code is then 1.
A promotion cannot be undone.")]
pub struct PromoteCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// The topics to promote.
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// Promote all mirror topics of the link.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Fail over at once, without contact to the source. Records and group offsets that are not copied yet are lost.
    #[arg(long)]
    accept_loss: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(PromoteCommand { link, topics, all, accept_loss, yes }: PromoteCommand) -> anyhow::Result<()> {
    let api = link.connection.api().await?;
    let mut topics = link.status(&api, &topics).await?.topics;
    ensure!(!topics.is_empty(), "link {0} has no topics yet; see `duolog link status {0}`", link.name);
    topics.retain(|topic| !all || topic.state != MirrorState::Promoted);
    if topics.is_empty() {
        return link.output.print(&topics, &format!("all topics of link {} are already promoted", link.name));
    }
    if !yes {
        confirm(&prompt(&topics, accept_loss), "promote")?;
    }
    let request = PromoteTopics { topics: topics.into_iter().map(|topic| topic.name).collect(), accept_loss };
    let results = promote(&with_source_limit(&api, Retry::Always), &link, request).await?;
    if link.output.is_json() {
        Out::default().json(&results)?;
    }
    let failed = results.iter().filter(|result| result.error.is_some()).count();
    ensure!(failed == 0, "failed to promote {failed} of {}", count(results.len() as u64, "topic"));
    Ok(())
}

fn prompt(topics: &[MirrorTopicStatus], accept_loss: bool) -> String {
    let effect = format!("this permanently ends the copying of {}", count(topics.len() as u64, "topic"));
    if !accept_loss {
        return effect;
    }
    let lag = or_unknown(topics.iter().map(|topic| topic.lag).sum::<Option<i64>>());
    format!("{effect}. What is not copied yet is lost; the lag at the last contact with the source was {lag}")
}

/// Repeats the request for the topics that are catching up. Text is printed at once, so that clients can move topic by topic.
async fn promote(api: &Api, link: &LinkArgs, mut request: PromoteTopics) -> anyhow::Result<Vec<PromotionResult>> {
    let (path, mut results, mut progress) = (format!("{}/promote", link.path()), Vec::new(), ProgressLines::default());
    crate::note!("promoting {}\n", count(request.topics.len() as u64, "topic"));
    loop {
        let incomplete = || format!("the promotion failed (`duolog link status {}` shows each topic)", link.name);
        let Promotions { topics } = api.post(&path, &request).await.with_context(incomplete)?;
        let (behind, done): (Vec<_>, Vec<_>) = topics.into_iter().partition(|result| result.catching_up);
        if !link.output.is_json() {
            print(&done, request.accept_loss)?;
        }
        results.extend(done);
        if behind.is_empty() {
            return Ok(results);
        }
        let lag = or_unknown(behind.iter().map(|result| result.lag).sum::<Option<i64>>());
        progress.show(&format!("waiting for {} to catch up, lag {lag}", count(behind.len() as u64, "topic")));
        request.topics = behind.into_iter().map(|result| result.topic).collect();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn print(results: &[PromotionResult], accept_loss: bool) -> anyhow::Result<()> {
    let mut out = Out::default();
    for PromotionResult { topic, error, lag, .. } in results {
        out.line(&match error {
            Some(error) => format!("topic {topic} was not promoted: {}", printable(error)),
            None if accept_loss => {
                format!("promoted topic {topic}; its lag at the last contact was {}", or_unknown(*lag))
            }
            None => format!("promoted topic {topic}"),
        })?;
    }
    let notes: BTreeSet<&String> = results.iter().flat_map(|result| &result.notes).collect();
    notes.into_iter().try_for_each(|note| out.line(&format!("note: {}", printable(note))))
}

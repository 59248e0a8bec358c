//! `duolog link promote`.

use anyhow::{Context, ensure};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use duolog_admin_api::{LinkStatus, MirrorState, PromoteTopics, PromotionResult, Promotions};
use duolog_types::link::StateKind;

use super::status::behind;
use super::{LinkArgs, POLL_INTERVAL, with_source_limit};
use crate::connection::{Api, Retry};
use crate::terminal::output::{ProgressLines, count, or_unknown, printable};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link promote old orders payments
  duolog link promote old --all --yes
  duolog link promote old --all --abandon dead-letters
  duolog link promote primary --all --accept-loss

Stop the topics' producers and consumers at the source first. The command waits until the link has copied the last records.
It promotes all topics or none. It refuses while the source changes, or has state that the link does not copy. The exit code is then 1.
A promotion cannot be undone.")]
pub struct PromoteCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// The topics to promote.
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topics: Vec<String>,
    /// Promote all topics that the link selects.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Fail over at once, without contact to the source. Whatever is not copied stays there.
    #[arg(long)]
    accept_loss: bool,
    /// Leave this kind of state at the source. A refusal names the kind and the effect. Repeat it, or use commas.
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kinds(), conflicts_with = "accept_loss")]
    abandon: Vec<StateKind>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

fn kinds() -> impl TypedValueParser<Value = StateKind> {
    let find = |name: String| StateKind::ALL.into_iter().find(|kind| kind.name() == name).expect("a possible value");
    PossibleValuesParser::new(StateKind::ALL.map(StateKind::name)).map(find)
}

pub(super) async fn run(command: PromoteCommand) -> anyhow::Result<()> {
    let PromoteCommand { link, topics, all, accept_loss, abandon, yes } = command;
    let request = PromoteTopics { topics, all, accept_loss, abandon };
    let api = link.connection.api().await?;
    let status = link.status(&api, &[]).await?;
    ensure!(!status.topics.is_empty(), "link {0} has no topics yet; see `duolog link status {0}`", link.name);
    if !yes {
        confirm(&prompt(status, &request), "promote")?;
    }
    let outcome = promote(&with_source_limit(&api, Retry::Always), &link, &request).await?;
    link.output.print(&outcome, &report(&outcome, accept_loss))?;
    ensure!(outcome.obstacles.is_empty(), "no topic was promoted: remove each obstacle, and repeat the command");
    let failed = outcome.topics.iter().filter(|result| result.error.is_some()).count();
    ensure!(failed == 0, "failed to promote {failed} of {}", count(outcome.topics.len() as u64, "topic"));
    Ok(())
}

fn prompt(LinkStatus { mut topics, .. }: LinkStatus, request: &PromoteTopics) -> String {
    topics
        .retain(|topic| topic.state != MirrorState::Promoted && (request.all || request.topics.contains(&topic.name)));
    let effect = format!("this permanently ends the copying of {}", count(topics.len() as u64, "topic"));
    match request.accept_loss {
        true => format!("{effect}. What is not copied yet is lost; the age of the copy is {}", behind(&topics)),
        false => effect,
    }
}

/// Repeats the whole request while the link catches up.
async fn promote(api: &Api, link: &LinkArgs, request: &PromoteTopics) -> anyhow::Result<Promotions> {
    let path = format!("{}/promote", link.path());
    let mut progress = ProgressLines::default();
    if !request.accept_loss {
        crate::note!("checking the source\n");
    }
    loop {
        let incomplete = || format!("the promotion failed (`duolog link status {}` shows each topic)", link.name);
        let outcome: Promotions = api.post(&path, request).await.with_context(incomplete)?;
        let Some(delay) = outcome.obstacles.first().filter(|_| outcome.catching_up) else { return Ok(outcome) };
        progress.show(&format!("waiting: {delay}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn report(outcome: &Promotions, accept_loss: bool) -> String {
    let mut lines: Vec<String> = outcome.obstacles.iter().map(|obstacle| format!("obstacle: {obstacle}")).collect();
    lines.extend(outcome.topics.iter().map(|PromotionResult { topic, already_promoted, error, lag }| match error {
        Some(error) => format!("topic {topic} was not promoted: {error}"),
        None if *already_promoted => format!("topic {topic} is already promoted"),
        None if accept_loss => format!("promoted topic {topic}; its lag at the last contact was {}", or_unknown(*lag)),
        None => format!("promoted topic {topic}"),
    }));
    if lines.is_empty() {
        lines.push("the link has no mirror left to promote".to_owned());
    }
    lines.extend(outcome.notes.iter().map(|note| format!("note: {note}")));
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

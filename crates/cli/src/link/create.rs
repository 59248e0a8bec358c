//! `duolog link create`.

use anyhow::ensure;
use clap::{ArgGroup, Args};
use duolog_admin_api::{Assessment, AssessmentSeverity, CreateLink};

use super::LinkArgs;
use super::settings::SettingsArgs;
use crate::terminal::output::{Out, Table, count, or_unknown, printable, size, word};

/// The number of names that a line lists.
const NAMES_MAX: usize = 10;

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("required").arg("source").required(true),
    after_help = "Examples:
  duolog link create old --source kafka-1:9092,kafka-2:9092 --dry-run
  duolog link create old --source kafka-1:9092 --topics 'orders|payments-.*' --throttle 50MiB
  duolog link create old --source kafka-1:9093 --source-tls-ca ca.pem --source-username link --source-password-file password.txt

A link writes nothing to its source. The exit code of a dry run is 1 if the link cannot be created."
)]
pub struct CreateCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// Only show the assessment: the topics, the groups, missing permissions, and what Duolog treats differently.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    settings: SettingsArgs,
}

pub(super) async fn run(CreateCommand { link, dry_run, settings }: CreateCommand) -> anyhow::Result<()> {
    let LinkArgs { connection, output, name } = link;
    let (settings, api) = settings.prepare(&connection).await?;
    crate::note!("assessing the source\n");
    let assessment: Assessment = api.post("/links", &CreateLink { name: name.clone(), settings, dry_run }).await?;
    output.print(&assessment, &report(&assessment))?;
    let errors = assessment.findings.iter().filter(|finding| finding.severity == AssessmentSeverity::Error).count();
    ensure!(errors == 0, "link {name} cannot be created: the assessment has {}", count(errors as u64, "error"));
    match (output.is_json(), dry_run) {
        (true, _) => Ok(()),
        (false, true) => {
            Out::default().line("\nnothing was changed; the same command without --dry-run creates the link")
        }
        (false, false) => Out::default()
            .line(&format!("\ncreated link {name}; `duolog link status {name} --wait` follows its progress")),
    }
}

fn report(assessment: &Assessment) -> String {
    let Assessment { source_cluster_id, source_nodes, topics, groups, findings, .. } = assessment;
    let mut lines =
        vec![format!("source cluster {}, {}\n", printable(source_cluster_id), count(*source_nodes as u64, "node"))];
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">OFFSETS", ">SIZE", "COMPACTED"]).unwrapped(0);
    for topic in topics {
        table.row(vec![
            topic.name.clone(),
            topic.partitions.to_string(),
            or_unknown(topic.offsets),
            or_unknown(topic.bytes.map(size)),
            if topic.compacted { "yes" } else { "no" }.to_owned(),
        ]);
    }
    if !topics.is_empty() {
        lines.push(table.to_string());
    }
    let bytes = topics.iter().try_fold(0_u64, |sum, topic| sum.checked_add(topic.bytes?));
    lines.push(format!(
        "{}, {}, size of one replica {}",
        count(topics.len() as u64, "topic"),
        count(topics.iter().map(|topic| topic.partitions as u64).sum(), "partition"),
        or_unknown(bytes.map(size))
    ));
    lines.push(count(groups.len() as u64, "consumer group"));
    lines.extend(names(groups));
    for finding in findings {
        lines.push(format!("\n{}: {}", word(finding.severity), printable(&finding.message)));
        lines.extend(names(&finding.resources));
    }
    lines.join("\n")
}

/// An indented line with the first names; `None` if there are none.
fn names(all: &[String]) -> Option<String> {
    let shown = printable(&all.chunks(NAMES_MAX).next()?.join(", "));
    Some(match all.len().saturating_sub(NAMES_MAX) {
        0 => format!("  {shown}"),
        more => format!("  {shown} and {more} more, which --output json lists"),
    })
}

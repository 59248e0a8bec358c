//! `duolog cluster producers`.

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{Producer, ProducerList};

use super::CommonArgs;
use crate::terminal::output::{Out, Table, or_dash, printable, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster producers
  duolog cluster producers --output json | jq -r '.[].client.version' | sort -u")]
pub struct ProducersCommand {
    #[command(flatten)]
    common: CommonArgs,
}

pub async fn run(ProducersCommand { common }: ProducersCommand) -> anyhow::Result<()> {
    let ProducerList { producers, warnings } = common.connection.api().await?.get("/producers").await?;
    let mut out = Out::default();
    if common.output.is_json() {
        out.json(&producers)?;
    } else {
        out.table(&table(producers))?;
    }
    ensure!(warnings.is_empty(), "the list is incomplete: {}", printable(&warnings.join("; ")));
    Ok(())
}

fn table(producers: Vec<Producer>) -> Table {
    let mut table = Table::new(&["CLIENT", "HOST", "PROTOCOL", "LANGUAGE", "VERSION", "GROUP", "TOPICS"]).unwrapped(0);
    for Producer { client_id, host, client, group, topics } in producers {
        let topics = or_dash((!topics.is_empty()).then(|| topics.join(" ")));
        table.row(vec![
            client_id,
            host,
            word(client.protocol),
            client.language,
            client.version,
            or_dash(group),
            topics,
        ]);
    }
    table
}

//! `duolog link list`.

use clap::Args;
use duolog_admin_api::LinkList;

use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_unknown, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link list
  duolog link list --output json | jq '.[].lag'")]
pub struct ListCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(ListCommand { connection, output }: ListCommand) -> anyhow::Result<()> {
    let LinkList { links } = connection.api().await?.get("/links").await?;
    if output.is_json() || links.is_empty() {
        return output.print(&links, "this cluster has no links; `duolog link create` creates one");
    }
    let mut table = Table::new(&["LINK", "STATE", ">MIRRORS", ">PROMOTED", ">LAG", ">PROBLEMS", "SOURCE"]).unwrapped(0);
    for status in links {
        table.row(vec![
            status.link.name,
            word(status.state),
            status.mirror_topics.to_string(),
            status.promoted_topics.to_string(),
            or_unknown(status.lag),
            status.problems.len().to_string(),
            status.link.bootstrap.join(", "),
        ]);
    }
    Out::default().table(&table)
}

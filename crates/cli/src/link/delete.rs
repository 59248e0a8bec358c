//! `duolog link delete`.

use clap::Args;
use duolog_admin_api::DeletedLink;
use serde_json::json;

use super::{LinkArgs, with_source_limit};
use crate::connection::Retry;
use crate::terminal::output::{count, printable};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link delete old
  duolog link delete trial --delete-topics --yes

To keep a mirror topic, promote it first. The source is not changed.")]
pub struct DeleteCommand {
    #[command(flatten)]
    link: LinkArgs,
    /// Also delete the topics that are still mirrors, with their records.
    #[arg(long)]
    delete_topics: bool,
    /// Delete the link although promoted topics have late writes at the source, or may have.
    #[arg(long)]
    accept_loss: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(DeleteCommand { link, delete_topics, accept_loss, yes }: DeleteCommand) -> anyhow::Result<()> {
    let api = link.connection.api().await?;
    let name = &link.name;
    if !yes {
        let mirrors = count(link.status(&api, &[]).await?.mirror_topics as u64, "mirror topic");
        let prompt = match delete_topics {
            true => format!("this permanently deletes link {name} and {mirrors}"),
            false => format!("this deletes link {name}, which then no longer detects late writes at the source"),
        };
        confirm(&prompt, "delete")?;
    }
    let path = format!("{}?delete_topics={delete_topics}&accept_loss={accept_loss}", link.path());
    let DeletedLink { notes } = with_source_limit(&api, Retry::Unavailable).delete_returning(&path).await?;
    let mut lines = vec![format!("deleted link {name}")];
    lines.extend(notes.iter().map(|note| printable(&format!("note: {note}"))));
    link.output.print(&json!({ "deleted": [name], "notes": notes }), &lines.join("\n"))
}

//! `duolog link delete`.

use clap::Args;
use serde_json::json;

use super::LinkArgs;
use crate::terminal::output::count;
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
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(DeleteCommand { link, delete_topics, yes }: DeleteCommand) -> anyhow::Result<()> {
    let (api, name) = (link.connection.api().await?, &link.name);
    if !yes {
        let mirrors = count(link.status(&api, &[]).await?.mirror_topics as u64, "mirror topic");
        let prompt = match delete_topics {
            true => format!("this permanently deletes link {name} and {mirrors}"),
            false => format!("this deletes link {name}, which then no longer detects late writes at the source"),
        };
        confirm(&prompt, "delete")?;
    }
    api.delete(&format!("{}?delete_topics={delete_topics}", link.path())).await?;
    link.output.print(&json!({ "deleted": [name] }), &format!("deleted link {name}"))
}

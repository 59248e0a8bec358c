//! `duolog link`: create, alter, list, status, pause, resume, verify, promote, delete.

mod alter;
mod create;
mod delete;
mod list;
mod promote;
mod settings;
mod status;
mod verify;

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use duolog_admin_api::{LinkStatus, segment};

use crate::connection::{Api, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::run::block_on;

/// The time that a node may spend on a request that involves the source.
const SOURCE_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Manages cluster links.
#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Assesses a Kafka or Duolog cluster, and starts to copy its topics with their offsets.
    Create(Box<create::CreateCommand>),
    /// Changes the settings of a link.
    Alter(Box<alter::AlterCommand>),
    /// Lists the links with their state and lag.
    #[command(visible_alias = "ls")]
    List(list::ListCommand),
    /// Shows the settings, the progress and the problems of a link.
    #[command(visible_alias = "describe")]
    Status(status::StatusCommand),
    /// Stops copying. The mirror topics stay readable.
    #[command(after_help = "Examples:
  duolog link pause old

A partition stops if the source's retention deletes records that are not copied yet.")]
    Pause(LinkArgs),
    /// Resumes a paused link.
    #[command(after_help = "Examples:
  duolog link resume old")]
    Resume(LinkArgs),
    /// Compares topics with the source, record by record.
    Verify(verify::VerifyCommand),
    /// Turns mirror topics into ordinary topics, which accept producers.
    Promote(promote::PromoteCommand),
    /// Deletes a link. Its promoted topics stay.
    Delete(delete::DeleteCommand),
}

impl LinkCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Create(command) => block_on(create::run(*command))?,
            Self::Alter(command) => block_on(alter::run(*command))?,
            Self::List(command) => block_on(list::run(command))?,
            Self::Status(command) => return block_on(status::run(command)),
            Self::Pause(link) => block_on(alter::set_paused(link, true))?,
            Self::Resume(link) => block_on(alter::set_paused(link, false))?,
            Self::Verify(command) => block_on(verify::run(command))?,
            Self::Promote(command) => block_on(promote::run(command))?,
            Self::Delete(command) => block_on(delete::run(command))?,
        }
        Ok(Exit::Success)
    }
}

#[derive(Debug, Args)]
pub struct LinkArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Name of the link.
    name: String,
}

impl LinkArgs {
    fn path(&self) -> String {
        format!("/links/{}", segment(&self.name))
    }

    /// The link's status with only these topics, or with all if none is named.
    async fn status(&self, api: &Api, topics: &[String]) -> anyhow::Result<LinkStatus> {
        let mut status: LinkStatus = api.get(&self.path()).await?;
        self.select(&mut status, topics)?;
        Ok(status)
    }

    fn select(&self, status: &mut LinkStatus, topics: &[String]) -> anyhow::Result<()> {
        status.topics.retain(|topic| topics.is_empty() || topics.contains(&topic.name));
        for name in topics {
            ensure!(
                status.topics.iter().any(|topic| topic.name == *name),
                "link {0} has no topic {name:?}; `duolog link status {0}` lists its topics",
                self.name
            );
        }
        Ok(())
    }
}

/// The client for a request during which the node waits for the source.
fn with_source_limit(api: &Api, retry: Retry) -> Api {
    api.with(api.limit() + SOURCE_LIMIT, retry)
}

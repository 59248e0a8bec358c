//! `duolog group`: list, describe, alter, pause, resume, seek, delete.

mod alter;
mod delete;
mod describe;
mod list;
mod pause;
mod seek;

use clap::Subcommand;
use duolog_admin_api::segment;

use crate::terminal::exit::Exit;
use crate::terminal::run;
use crate::terminal::time::format_elapsed;

/// Manages consumer groups.
#[derive(Debug, Subcommand)]
pub enum ConsumerGroupCommand {
    /// Lists all consumer groups and share groups with their lag.
    #[command(visible_alias = "ls")]
    List(list::ListCommand),
    /// Shows a consumer group's members, and its committed offset and lag per partition.
    Describe(describe::DescribeCommand),
    /// Changes group configs: KIP-848 timeouts, those of share groups, and RocketMQ's consumption mode, start position and retries.
    Alter(alter::AlterCommand),
    /// Stops the delivery of messages to a group's RocketMQ consumers.
    Pause(pause::PauseCommand),
    /// Resumes a paused group.
    Resume(pause::PauseCommand),
    /// Resets the committed offsets of a group without members. This is a dry run without `--execute`.
    #[command(visible_alias = "reset-offsets")]
    Seek(seek::SeekCommand),
    /// Deletes consumer groups without members, with their committed offsets.
    Delete(delete::DeleteCommand),
}

impl ConsumerGroupCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::List(command) => run::block_on(list::run(command))?,
            Self::Describe(command) => run::block_on(describe::run(command))?,
            Self::Alter(command) => run::block_on(alter::run(command))?,
            Self::Pause(command) => run::block_on(pause::run(command, true))?,
            Self::Resume(command) => run::block_on(pause::run(command, false))?,
            Self::Seek(command) => run::block_on(seek::run(command))?,
            Self::Delete(command) => run::block_on(delete::run(command))?,
        }
        Ok(Exit::Success)
    }
}

fn lag_time(lag_ms: u64) -> String {
    format_elapsed(0, i64::try_from(lag_ms).unwrap_or(i64::MAX))
}

fn path(group: &str) -> String {
    format!("/groups/{}", segment(group))
}

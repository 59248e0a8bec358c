//! `duolog topic`: create, list, describe, lite, alter, delete, defaults.

mod alter;
mod create;
mod defaults;
mod delete;
mod describe;
pub(crate) mod durability;
mod list;
mod lite;

use clap::Subcommand;
use duolog_admin_api::segment;

use crate::records::consume::ConsumeCommand;
use crate::records::produce::ProduceCommand;
use crate::terminal::exit::Exit;
use crate::terminal::run;

/// Manages topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Creates a topic.
    Create(create::CreateCommand),
    /// Lists all topics with their partitions, durability, sizes and health.
    #[command(visible_alias = "ls")]
    List(list::ListCommand),
    /// Shows one topic: its partitions with leaders, offsets and retained bytes, and its configs.
    Describe(describe::DescribeCommand),
    /// Lists the lite topics of a topic, with their offsets, subscribers and lag.
    Lite(lite::LiteCommand),
    /// Changes the configs, durability or partition count of a live topic.
    Alter(alter::AlterCommand),
    /// Deletes a topic with all its records.
    Delete(delete::DeleteCommand),
    /// Shows or changes the cluster defaults of topic configs.
    Defaults(defaults::DefaultsCommand),
    /// The same as `duolog produce`.
    Produce(ProduceCommand),
    /// The same as `duolog consume`.
    Consume(ConsumeCommand),
}

impl TopicCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Create(command) => run::block_on(create::run(command))?,
            Self::List(command) => run::block_on(list::run(command))?,
            Self::Describe(command) => run::block_on(describe::run(command))?,
            Self::Lite(command) => run::block_on(lite::run(command))?,
            Self::Alter(command) => run::block_on(alter::run(command))?,
            Self::Delete(command) => run::block_on(delete::run(command))?,
            Self::Defaults(command) => run::block_on(defaults::run(command))?,
            Self::Produce(command) => return command.run(),
            Self::Consume(command) => return command.run(),
        }
        Ok(Exit::Success)
    }
}

/// The values of `--durability`.
const MODES: [&str; 4] = ["sync/sync", "sync/async", "async/sync", "async/async"];

fn path(topic: &str) -> String {
    format!("/topics/{}", segment(topic))
}

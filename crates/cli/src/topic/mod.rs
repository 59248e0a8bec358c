//! `duolog topic`: create, list, describe, alter, delete, defaults.

mod alter;
mod create;
mod defaults;
mod delete;
mod describe;
mod list;

use clap::{Subcommand, ValueEnum};
use duolog_types::Durability;

use crate::client::ConfigEntry;
use crate::exit::Exit;
use crate::run;

/// Manages topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Creates a topic.
    Create(create::CreateCommand),
    /// Lists all topics with their partitions, durability, record counts and retained bytes.
    List(list::ListCommand),
    /// Shows one topic: its partitions with leaders, offsets and retained bytes, and its configs.
    Describe(describe::DescribeCommand),
    /// Changes the configs, durability or partition count of a live topic.
    Alter(alter::AlterCommand),
    /// Deletes a topic with all its records.
    Delete(delete::DeleteCommand),
    /// Shows or changes the cluster defaults of topic configs.
    Defaults(defaults::DefaultsCommand),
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
            Self::Alter(command) => run::block_on(alter::run(command))?,
            Self::Delete(command) => run::block_on(delete::run(command))?,
            Self::Defaults(command) => run::block_on(defaults::run(command))?,
        }
        Ok(Exit::Success)
    }
}

const REPLICATION_KEY: &str = "duolog.replication";
const FLUSH_KEY: &str = "duolog.flush";

/// The replication and flush mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// On the disks of a quorum.
    #[value(name = "sync/sync")]
    SyncSync,
    /// In the memory of a quorum.
    #[value(name = "sync/async")]
    SyncAsync,
    /// On the leader's disk.
    #[value(name = "async/sync")]
    AsyncSync,
    /// In the leader's memory.
    #[value(name = "async/async")]
    AsyncAsync,
}

impl Mode {
    /// The topic configs that select it.
    fn configs(self) -> [(String, String); 2] {
        let (replication, flush) = match self {
            Self::SyncSync => ("sync", "sync"),
            Self::SyncAsync => ("sync", "async"),
            Self::AsyncSync => ("async", "sync"),
            Self::AsyncAsync => ("async", "async"),
        };
        [(REPLICATION_KEY.to_owned(), replication.to_owned()), (FLUSH_KEY.to_owned(), flush.to_owned())]
    }
}

/// The `--config` pairs plus those implied by `--durability`.
fn with_durability(
    mut configs: Vec<(String, String)>,
    durability: Option<Mode>,
) -> anyhow::Result<Vec<(String, String)>> {
    for (key, value) in durability.into_iter().flat_map(Mode::configs) {
        if let Some((_, other)) = configs.iter().find(|(known, _)| *known == key) {
            anyhow::bail!("--config {key}={other} and --durability both set {key}: expected one of them");
        }
        configs.push((key, value));
    }
    Ok(configs)
}

/// The durability according to a topic's effective configs.
fn durability_of(configs: &[ConfigEntry]) -> Option<String> {
    let value = |key| configs.iter().find(|config| config.name == key).map(|config| config.value.as_str());
    let shown = format!("{}/{}", value(REPLICATION_KEY)?, value(FLUSH_KEY)?);
    Durability::ALL.iter().any(|mode| mode.to_string() == shown).then_some(shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ConfigOrigin;

    #[test]
    fn durability_expands_to_two_configs_and_rejects_duplicates() {
        let configs = with_durability(vec![("retention.ms".into(), "1".into())], Some(Mode::AsyncSync)).unwrap();
        let shown: Vec<String> = configs.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(shown, ["retention.ms=1", "duolog.replication=async", "duolog.flush=sync"]);
        let error = with_durability(vec![(FLUSH_KEY.into(), "sync".into())], Some(Mode::SyncSync)).unwrap_err();
        assert!(error.to_string().contains("duolog.flush"), "{error}");
    }

    #[test]
    fn every_mode_has_a_name() {
        let words: Vec<String> =
            Mode::value_variants().iter().filter_map(|m| Some(m.to_possible_value()?.get_name().to_owned())).collect();
        assert_eq!(words, Durability::ALL.map(|mode| mode.to_string()));
        for mode in Mode::value_variants() {
            let entry = |(name, value): (String, String)| ConfigEntry { name, value, origin: ConfigOrigin::Explicit };
            let entries = mode.configs().map(entry);
            let word = mode.to_possible_value().expect("no variant is hidden");
            assert_eq!(durability_of(&entries).as_deref(), Some(word.get_name()));
        }
        assert_eq!(durability_of(&[]), None);
    }
}

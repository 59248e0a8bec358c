//! The `duolog config doc` and `duolog config check` commands.

use std::path::PathBuf;

use clap::Subcommand;
use duolog_cli::{Exit, Out, OutputFormat, Table};
use serde_json::json;

use crate::config::{self, Loaded};

#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Prints the documentation of every key, in Markdown.
    #[command(after_help = "Examples:
  duolog config doc
  duolog config doc | grep flush")]
    Doc,
    /// Validates a config file and shows the environment overrides. An unknown DUOLOG_ variable is an error.
    #[command(after_help = "Examples:
  duolog config check node.toml
  DUOLOG_NODE_ID=2 duolog config check node.toml --output json")]
    Check {
        /// Path of the config file. Without it, the environment sets every key.
        file: Option<PathBuf>,
        /// Output format.
        #[arg(long, value_enum, value_name = "FORMAT", default_value_t)]
        output: OutputFormat,
    },
}

impl ConfigCommand {
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = Out::default();
        match self {
            Self::Doc => out.text(&config::markdown())?,
            Self::Check { file, output } => {
                let loaded = Loaded::read(file.as_deref())?;
                anyhow::ensure!(loaded.warnings.is_empty(), "{}", loaded.warnings.join("\n"));
                let file = file.map_or("environment".to_owned(), |file| file.display().to_string());
                match output {
                    OutputFormat::Json => out.json(&as_json(&file, &loaded))?,
                    OutputFormat::Table => {
                        out.line(&format!("{file}: ok"))?;
                        if !loaded.environment.is_empty() {
                            out.line("")?;
                            out.table(&as_table(&loaded))?;
                        }
                    }
                }
            }
        }
        Ok(Exit::Success)
    }
}

fn as_json(file: &str, loaded: &Loaded) -> serde_json::Value {
    let environment = loaded.environment.iter();
    let environment = environment
        .map(|from| json!({"key": from.key, "value": from.value, "variable": from.variable}))
        .collect::<Vec<_>>();
    json!({"file": file, "ok": true, "environment": environment})
}

fn as_table(loaded: &Loaded) -> Table {
    let mut table = Table::new(&["KEY", "VALUE", "FROM THE ENVIRONMENT"]);
    for from in &loaded.environment {
        table.row(vec![from.key.clone(), from.value.clone(), from.variable.clone()]);
    }
    table
}

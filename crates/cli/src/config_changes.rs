//! The options with which commands change configs, and the confirmation of a dangerous change.

use clap::Args;
use duolog_admin_api::{AlterConfigs, AlteredConfigs};

use crate::connection::Api;
use crate::terminal::arguments::pairs;
use crate::terminal::output::{printable, warn};
use crate::terminal::run::confirm;

/// Changes of configs.
#[derive(Debug, Args)]
pub(crate) struct ConfigChangeArgs {
    /// A config to set, as KEY=VALUE; may be repeated. Times and sizes take units, such as 7d or 10GiB.
    #[arg(short, long = "config", aliases = ["add-config", "set"], value_name = "KEY=VALUE", num_args = 1)]
    configs: Vec<String>,
    /// A config to reset to its default; may be repeated.
    #[arg(long = "delete-config", value_name = "KEY", num_args = 1)]
    delete_configs: Vec<String>,
    /// Do not ask before a change that weakens durability, deletes records or moves consumers.
    #[arg(short, long)]
    yes: bool,
}

impl ConfigChangeArgs {
    /// The request, and a description of each change in it.
    pub(crate) fn request(&self, durability: Option<String>) -> anyhow::Result<(AlterConfigs, Vec<String>)> {
        let set = pairs("--config", &self.configs)?;
        let delete = self.delete_configs.clone();
        let mut changes: Vec<String> = durability.iter().map(|mode| format!("durability {mode}")).collect();
        changes.extend(set.iter().map(|(key, value)| format!("{key}={value}")));
        changes.extend(delete.iter().map(|key| format!("{key} reset to default")));
        Ok((AlterConfigs { set: set.into_iter().collect(), delete, durability, dry_run: false }, changes))
    }

    /// Shows the effects of a request to `path`, and asks for a confirmation if it has any.
    pub(crate) async fn confirm(&self, api: &Api, path: &str, request: &AlterConfigs) -> anyhow::Result<()> {
        let AlteredConfigs { effects, .. } =
            api.patch(path, &AlterConfigs { dry_run: true, ..request.clone() }).await?;
        if self.yes {
            warn(&effects);
        } else if !effects.is_empty() {
            confirm(&effects.iter().map(|effect| printable(effect)).collect::<Vec<_>>().join("\n"), "change")?;
        }
        Ok(())
    }
}

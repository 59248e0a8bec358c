//! `duolog link alter`, `pause` and `resume`.

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{AlterLink, LinkView};

use super::LinkArgs;
use super::settings::SettingsArgs;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog link alter old --throttle 0
  duolog link alter old --topics 'orders|payments-.*|invoices'
  duolog link alter old --source kafka-1:9093 --source-tls-ca ca.pem --source-username link --source-password-file new.txt

--source replaces all source options, so repeat the TLS files and the login with it. Other settings keep their values.")]
pub struct AlterCommand {
    #[command(flatten)]
    link: LinkArgs,
    #[command(flatten)]
    settings: SettingsArgs,
}

pub(super) async fn run(AlterCommand { link, settings }: AlterCommand) -> anyhow::Result<()> {
    let (settings, api) = settings.prepare(&link.connection).await?;
    ensure!(settings != AlterLink::default(), "nothing to change: `duolog link alter --help` lists the settings");
    let view: LinkView = api.patch(&link.path(), &settings).await?;
    link.output.print(&view, &format!("altered link {}", link.name))
}

pub(super) async fn set_paused(link: LinkArgs, is_paused: bool) -> anyhow::Result<()> {
    let settings = AlterLink { paused: Some(is_paused), ..AlterLink::default() };
    let view: LinkView = link.connection.api().await?.patch(&link.path(), &settings).await?;
    link.output.print(&view, &format!("{} link {}", if is_paused { "paused" } else { "resumed" }, link.name))
}

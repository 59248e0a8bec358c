//! `duolog quota`: set, list, delete.

use anyhow::ensure;
use clap::{Args, Subcommand};
use duolog_types::{QuotaChange, QuotaEntity, QuotaKind, QuotaName};
use serde_json::json;

use crate::arguments::{ConnectionArgs, OutputArgs};
use crate::client::Client;
use crate::exit::Exit;
use crate::output::{Out, OutputFormat, Table, or_dash};
use crate::run;

/// Manages client quotas.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Sets byte rates for a user, a client id or both. Each node enforces them separately.
    #[command(after_help = "Examples:
  duolog quota set --for-user shop --produce 10485760 --consume 20971520
  duolog quota set --for-each-user --produce 1048576")]
    Set(SetCommand),
    /// Lists all quotas.
    #[command(after_help = "Examples:
  duolog quota list")]
    List(CommonArgs),
    /// Deletes both quotas of a user, a client id or a pair of them.
    #[command(after_help = "Examples:
  duolog quota delete --for-user shop")]
    Delete(DeleteCommand),
}

#[derive(Debug, Args)]
pub struct CommonArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
struct EntityArgs {
    /// The user that the quota applies to.
    #[arg(long, value_name = "NAME", conflicts_with = "for_each_user")]
    for_user: Option<String>,
    /// The default for users: it applies to each user separately.
    #[arg(long)]
    for_each_user: bool,
    /// The client id that the quota applies to.
    #[arg(long, value_name = "ID", conflicts_with = "for_each_client_id")]
    for_client_id: Option<String>,
    /// The default for client ids: it applies to each client id separately.
    #[arg(long)]
    for_each_client_id: bool,
}

impl EntityArgs {
    fn entity(self) -> anyhow::Result<QuotaEntity> {
        let part = |name: Option<String>, each: bool| name.map(QuotaName::Named).or(each.then_some(QuotaName::Default));
        let entity = QuotaEntity {
            user: part(self.for_user, self.for_each_user),
            client_id: part(self.for_client_id, self.for_each_client_id),
        };
        ensure!(
            entity != QuotaEntity::default(),
            "no clients are named: expected --for-user, --for-each-user, --for-client-id or --for-each-client-id"
        );
        Ok(entity)
    }
}

#[derive(Debug, Args)]
pub struct SetCommand {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    entity: EntityArgs,
    /// Bytes per second that each node accepts (producer_byte_rate).
    #[arg(long, value_name = "BYTES")]
    produce: Option<u64>,
    /// Bytes per second that each node delivers (consumer_byte_rate).
    #[arg(long, value_name = "BYTES")]
    consume: Option<u64>,
}

#[derive(Debug, Args)]
pub struct DeleteCommand {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    entity: EntityArgs,
}

impl QuotaCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Set(command) => run::block_on(set(command))?,
            Self::List(common) => run::block_on(async { list(&common.connection.client()?, common.output).await })?,
            Self::Delete(command) => run::block_on(delete(command))?,
        }
        Ok(Exit::Success)
    }
}

async fn set(command: SetCommand) -> anyhow::Result<()> {
    let entity = command.entity.entity()?;
    let mut changes: Vec<QuotaChange> =
        vec![(QuotaKind::Produce, command.produce), (QuotaKind::Consume, command.consume)];
    changes.retain(|(_, rate)| rate.is_some());
    ensure!(!changes.is_empty(), "nothing to set: expected --produce or --consume");
    let client = command.common.connection.client()?;
    client.alter_quotas(&entity, &changes).await?;
    list(&client, command.common.output).await
}

async fn delete(command: DeleteCommand) -> anyhow::Result<()> {
    let entity = command.entity.entity()?;
    let client = command.common.connection.client()?;
    client.alter_quotas(&entity, &QuotaKind::ALL.map(|kind| (kind, None))).await?;
    list(&client, command.common.output).await
}

async fn list(client: &Client, output: OutputArgs) -> anyhow::Result<()> {
    let quotas = client.quotas().await?;
    let mut table = Table::new(&["USER", "CLIENT ID", "PRODUCE BYTES/S", "CONSUME BYTES/S"]);
    let mut json = Vec::new();
    for (entity, rates) in quotas.iter() {
        let [user, client_id] = [&entity.user, &entity.client_id].map(|part| part.as_ref().map(QuotaName::to_string));
        let [produce, consume] = QuotaKind::ALL.map(|kind| rates.get(&kind).copied());
        json.push(json!({
            "user": user, "client_id": client_id, "producer_byte_rate": produce, "consumer_byte_rate": consume,
        }));
        table.row(vec![or_dash(user), or_dash(client_id), or_dash(produce), or_dash(consume)]);
    }
    let mut out = Out::default();
    match output.output {
        OutputFormat::Json => out.json(&json),
        OutputFormat::Table => out.table(&table),
    }
}

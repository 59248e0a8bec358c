//! `duolog cluster clients`.

use anyhow::ensure;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use duolog_admin_api::{ClientList, ClientLoad, ClientOrder, ClientQuery, MemoryPool};

use super::CommonArgs;
use crate::terminal::output::{Out, Table, or_dash, printable, size, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster clients
  duolog cluster clients --sort traffic --limit 5")]
pub struct ClientsCommand {
    /// The figure that ranks the clients.
    #[arg(long, value_name = "FIGURE", default_value = "memory", value_parser = order_parser())]
    sort: ClientOrder,
    /// The maximum number of clients, up to 1,000.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u32,
    #[command(flatten)]
    common: CommonArgs,
}

fn order_parser() -> impl TypedValueParser<Value = ClientOrder> {
    PossibleValuesParser::new(["memory", "traffic", "requests", "connections"])
        .try_map(|name| serde_json::from_value::<ClientOrder>(name.into()))
}

pub async fn run(ClientsCommand { sort, limit, common }: ClientsCommand) -> anyhow::Result<()> {
    let query = ClientQuery { sort: Some(sort), limit: Some(limit) };
    let list: ClientList = common.connection.api().await?.query("/clients", &query).await?;
    let mut out = Out::default();
    if common.output.is_json() {
        out.json(&list)?;
    } else {
        out.table(&pool_table(list.pools))?;
        out.line("")?;
        out.table(&client_table(list.clients))?;
        if list.truncated {
            out.line("There are more clients: raise --limit.")?;
        }
    }
    ensure!(list.warnings.is_empty(), "the list is incomplete: {}", printable(&list.warnings.join("; ")));
    Ok(())
}

fn pool_table(pools: Vec<MemoryPool>) -> Table {
    let mut table = Table::new(&["NODE", "POOL", "RESERVED", "SIZE", "WAITING", "SHORTAGES"]);
    for pool in pools {
        table.row(vec![
            pool.node_id.to_string(),
            pool.name,
            size(pool.reserved_bytes),
            size(pool.limit_bytes),
            pool.waiting.to_string(),
            pool.shortages.to_string(),
        ]);
    }
    table
}

fn client_table(clients: Vec<ClientLoad>) -> Table {
    let heads = [
        "NODE",
        "USER",
        "HOST",
        "PROTOCOL",
        "CLIENT",
        "CONNECTIONS",
        "MEMORY",
        "REQUESTS/S",
        "IN/S",
        "OUT/S",
        "SHORTAGES",
    ];
    let mut table = Table::new(&heads).unwrapped(2);
    for client in clients {
        table.row(vec![
            client.node_id.to_string(),
            client.user,
            client.host,
            word(client.protocol),
            or_dash(client.client_id),
            client.connections.to_string(),
            size(client.reserved_bytes.values().sum()),
            client.requests_per_second.to_string(),
            size(client.received_bytes_per_second),
            size(client.sent_bytes_per_second),
            client.shortages.to_string(),
        ]);
    }
    table
}

//! The heaviest clients.

use duolog_admin_api::{ClientList, ClientLoad, ClientOrder, ClientProtocol, ClientQuery, MemoryPool};
use duolog_broker::admin::usage::{ClientKey, Load, MeasureUsage, Order, Pool};
use duolog_types::AclOperation::Describe;
use duolog_types::Protocol;

use crate::NodeHandles;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Query};
use crate::routes::{Permission, Routes, route};

const CLIENTS_DEFAULT: u32 = 20;
const CLIENTS_MAX: u32 = 1_000;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(list_clients));
}

/// The heaviest clients and the memory pools of all nodes. The measurement takes one second.
#[utoipa::path(get, path = "/clients", params(ClientQuery), responses((status = 200, body = ClientList)))]
async fn list_clients(node: NodeHandles, Query(query): Query<ClientQuery>) -> ApiResult<Json<ClientList>> {
    let sort = query.sort.unwrap_or_default();
    let limit = query.limit.unwrap_or(CLIENTS_DEFAULT);
    if limit > CLIENTS_MAX {
        return Err(ApiError::invalid(format!("limit is {limit}: use at most {CLIENTS_MAX}")));
    }
    let order = match sort {
        ClientOrder::Memory => Order::Memory,
        ClientOrder::Traffic => Order::Traffic,
        ClientOrder::Requests => Order::Requests,
        ClientOrder::Connections => Order::Connections,
    };
    let (usage, warnings) = MeasureUsage { order, limit: limit as usize }.on_all_nodes(node.broker.operations()).await;
    let clients = usage.clients.into_iter().map(|(key, load)| client(key, load)).collect();
    let pools = usage.pools.into_iter().map(pool).collect();
    Ok(Json(ClientList { sort, clients, truncated: usage.is_truncated, pools, warnings }))
}

fn client(key: ClientKey, load: Load) -> ClientLoad {
    ClientLoad {
        node_id: key.node.0,
        user: key.user,
        host: key.host,
        protocol: match key.protocol {
            Protocol::Kafka => ClientProtocol::Kafka,
            Protocol::Rocketmq => ClientProtocol::Grpc,
            Protocol::Remoting => ClientProtocol::Remoting,
            Protocol::Http => ClientProtocol::Http,
        },
        client_id: (!key.client_id.is_empty()).then_some(key.client_id),
        connections: load.connections,
        reserved_bytes: load.reserved_bytes,
        requests_per_second: load.requests_per_second,
        received_bytes_per_second: load.received_bytes_per_second,
        sent_bytes_per_second: load.sent_bytes_per_second,
        shortages: load.shortages,
    }
}

fn pool(Pool { node, name, limit_bytes, reserved_bytes, waiting, shortages }: Pool) -> MemoryPool {
    MemoryPool { node_id: node.0, name, limit_bytes, reserved_bytes, waiting, shortages }
}

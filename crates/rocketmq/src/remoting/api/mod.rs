//! The requests of clients, one file per family, and the calls between nodes.
//!
//! A handler authorizes its request. A forwarded request passes the same checks again.

mod admin;
#[cfg(test)]
mod fixtures;
mod half_topics;
mod heartbeat;
mod light;
mod locks;
pub(super) mod name_server;
mod offsets;
mod pop;
pub(super) mod pull;
mod query;
mod recall;
mod reply;
mod send;
mod send_back;
mod static_topics;
pub(super) mod transaction;

use std::sync::Arc;

use duolog_broker::{BrokerError, Call, CallOptions, CallResult, Traffic};
use duolog_types::Protocol;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};

use super::protocol::codes;
use super::protocol::command::Command;
use super::protocol::error::{RemotingError, Result};
use super::request::Request;
use super::server_state::{LEADER_WAIT, Server};
use super::{members, routing};

/// The requests that may be held until there are messages: pull, lite pull and pop.
pub(super) const LONG_POLLS: [i32; 3] = [11, 361, 200_050];
/// The requests that store messages.
pub(super) const SENDS: [i32; 3] = [10, 310, 320];

/// Adds the audit event to the response of a request that is marked `audited`. One that is marked `loaded` describes the catalog,
/// so it fails until this node has loaded that.
macro_rules! wrap {
    ($response:expr, $server:ident, $request:ident) => {
        $response
    };
    ($response:expr, $server:ident, $request:ident, audited) => {
        admin::audit::audited($request, $response)
    };
    ($response:expr, $server:ident, $request:ident, loaded) => {
        once_loaded($server, $response)
    };
}

macro_rules! requests {
    ($($code:literal $name:ident => $handler:path $(, $wrapper:ident)?;)*) => {
        /// Serves a request. Requests take effect in the order in which their futures are first polled.
        pub(super) fn handle<'a>(server: &'a Server, request: &'a Request) -> BoxFuture<'a, Result<Command>> {
            match request.command.code {
                $($code => wrap!($handler(server, request).boxed(), server, request $(, $wrapper)?),)*
                code => ready(Err(unsupported(code))).boxed(),
            }
        }

        /// The supported request codes.
        pub(super) const CODES: &[i32] = &[$($code),*];

        /// The name of a request code in RocketMQ's `RequestCode`, if the code is supported.
        pub(super) fn name(code: i32) -> Option<&'static str> {
            match code {
                $($code => Some(stringify!($name)),)*
                _ => None,
            }
        }
    };
}

fn once_loaded<'a>(server: &'a Server, response: BoxFuture<'a, Result<Command>>) -> BoxFuture<'a, Result<Command>> {
    Box::pin(async move {
        server.broker.metadata().require_loaded().await.map_err(BrokerError::from)?;
        response.await
    })
}

/// Only an unknown request counts as unreadable: `mqadmin` shows the error of the others.
fn unsupported(code: i32) -> RemotingError {
    let error = match admin::inapplicable::reason(code) {
        Some(reason) => RemotingError::invalid(format!("request code {code} does not apply to Duolog: {reason}")),
        None => RemotingError::unreadable(format!("request code {code} is not supported")),
    };
    RemotingError { code: codes::REQUEST_CODE_NOT_SUPPORTED, ..error }
}

requests! {
    105 GET_ROUTEINFO_BY_TOPIC => name_server::route;
    106 GET_BROKER_CLUSTER_INFO => name_server::cluster_info;
    206 GET_ALL_TOPIC_LIST_FROM_NAMESERVER => name_server::topic_list, loaded;
    224 GET_TOPICS_BY_CLUSTER => name_server::topic_list, loaded;
    304 GET_SYSTEM_TOPIC_LIST_FROM_NS => name_server::system_topics;
    305 GET_SYSTEM_TOPIC_LIST_FROM_BROKER => name_server::system_topics;

    34 HEART_BEAT => heartbeat::heartbeat;
    35 UNREGISTER_CLIENT => heartbeat::unregister;
    38 GET_CONSUMER_LIST_BY_GROUP => heartbeat::consumer_list;
    46 CHECK_CLIENT_CONFIG => heartbeat::check_subscription;

    // Producers.
    10 SEND_MESSAGE => send::send;
    310 SEND_MESSAGE_V2 => send::send;
    320 SEND_BATCH_MESSAGE => send::send;
    37 END_TRANSACTION => transaction::end_transaction;
    323 RESUME_CHECK_HALF_MESSAGE => half_topics::resume, audited;
    370 RECALL_MESSAGE => recall::recall;
    324 SEND_REPLY_MESSAGE => reply::reply;
    325 SEND_REPLY_MESSAGE_V2 => reply::reply;

    11 PULL_MESSAGE => pull::pull;
    361 LITE_PULL_MESSAGE => pull::pull;
    14 QUERY_CONSUMER_OFFSET => offsets::query_consumer_offset;
    15 UPDATE_CONSUMER_OFFSET => offsets::update_consumer_offset;
    29 SEARCH_OFFSET_BY_TIMESTAMP => offsets::search_offset;
    30 GET_MAX_OFFSET => offsets::max_offset;
    31 GET_MIN_OFFSET => offsets::min_offset;
    32 GET_EARLIEST_MSG_STORETIME => offsets::earliest_time;
    36 CONSUMER_SEND_MSG_BACK => send_back::send_back;
    41 LOCK_BATCH_MQ => locks::lock;
    42 UNLOCK_BATCH_MQ => locks::unlock;

    // Pop and queries.
    400 QUERY_ASSIGNMENT => pop::query_assignment, loaded;
    401 SET_MESSAGE_REQUEST_MODE => pop::set_request_mode, audited;
    200_050 POP_MESSAGE => pop::pop;
    200_051 ACK_MESSAGE => pop::acknowledge;
    200_053 CHANGE_MESSAGE_INVISIBLETIME => pop::change_invisible_time;
    12 QUERY_MESSAGE => query::query;
    33 VIEW_MESSAGE_BY_ID => query::view;
    321 QUERY_CONSUME_QUEUE => query::consume_queue;

    // Users and ACLs.
    3001 AUTH_CREATE_USER => admin::users::create, audited;
    3002 AUTH_UPDATE_USER => admin::users::update, audited;
    3003 AUTH_DELETE_USER => admin::users::delete, audited;
    3004 AUTH_GET_USER => admin::users::get, loaded;
    3005 AUTH_LIST_USER => admin::users::list, loaded;
    3006 AUTH_CREATE_ACL => admin::acls::put, audited;
    3007 AUTH_UPDATE_ACL => admin::acls::put, audited;
    3008 AUTH_DELETE_ACL => admin::acls::delete, audited;
    3009 AUTH_GET_ACL => admin::acls::get, loaded;
    3010 AUTH_LIST_ACL => admin::acls::list, loaded;

    // Lite topics.
    200_074 GET_BROKER_LITE_INFO => admin::lite::broker_info, loaded;
    200_075 GET_PARENT_TOPIC_INFO => admin::lite::parent_info, loaded;
    200_076 GET_LITE_TOPIC_INFO => admin::lite::topic_info;
    200_077 GET_LITE_CLIENT_INFO => admin::lite::client_info;
    200_078 GET_LITE_GROUP_INFO => admin::lite::group_info, loaded;
    200_079 TRIGGER_LITE_DISPATCH => admin::lite::trigger_dispatch;

    // Administration.
    17 UPDATE_AND_CREATE_TOPIC => admin::topics::update, audited;
    513 UPDATE_AND_CREATE_STATIC_TOPIC => admin::topics::update_static, audited;
    18 UPDATE_AND_CREATE_TOPIC_LIST => admin::topics::update_list, audited;
    215 DELETE_TOPIC_IN_BROKER => admin::topics::delete, audited;
    216 DELETE_TOPIC_IN_NAMESRV => admin::topics::delete_from_name_server;
    100 PUT_KV_CONFIG => admin::topics::put_in_name_server;
    102 DELETE_KV_CONFIG => admin::topics::delete_from_name_server;
    351 GET_TOPIC_CONFIG => admin::topics::config, loaded;
    21 GET_ALL_TOPIC_CONFIG => admin::topics::all_configs, loaded;
    200 UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => admin::groups::update, audited;
    225 UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => admin::groups::update_list, audited;
    352 GET_SUBSCRIPTIONGROUP_CONFIG => admin::groups::config, loaded;
    207 DELETE_SUBSCRIPTIONGROUP => admin::groups::delete, audited;
    201 GET_ALL_SUBSCRIPTIONGROUP_CONFIG => admin::groups::all_configs, loaded;
    300 QUERY_TOPIC_CONSUME_BY_WHO => admin::groups::of_topic, loaded;
    343 QUERY_TOPICS_BY_CONSUMER => admin::progress::topics_of_group, loaded;
    303 QUERY_CONSUME_TIME_SPAN => admin::progress::time_spans;
    202 GET_TOPIC_STATS_INFO => admin::progress::topic_stats;
    208 GET_CONSUME_STATS => admin::progress::consume_stats, loaded;
    317 GET_BROKER_CONSUME_STATS => admin::progress::broker_consume_stats, loaded;
    222 INVOKE_BROKER_TO_RESET_OFFSET => admin::reset::reset, audited;
    314 CLONE_GROUP_OFFSET => admin::reset::clone_offsets, audited;
    203 GET_CONSUMER_CONNECTION_LIST => admin::connections::consumers;
    345 QUERY_SUBSCRIPTION_BY_CONSUMER => admin::connections::subscription;
    223 INVOKE_BROKER_TO_GET_CONSUMER_STATUS => admin::connections::consumer_status;
    204 GET_PRODUCER_CONNECTION_LIST => admin::connections::producers;
    328 GET_ALL_PRODUCER_INFO => admin::connections::all_producers;
    307 GET_CONSUMER_RUNNING_INFO => admin::connections::running_info;
    309 CONSUME_MESSAGE_DIRECTLY => admin::connections::consume_directly, audited;
    26 GET_BROKER_CONFIG => admin::brokers::config, loaded;
    319 GET_NAMESRV_CONFIG => admin::brokers::node_config;
    1010 GET_CONTROLLER_CONFIG => admin::brokers::node_config;
    907 GET_BROKER_HA_STATUS => admin::replicas::ha_status;
    1005 CONTROLLER_GET_METADATA_INFO => admin::replicas::controller;
    1006 CONTROLLER_GET_SYNC_STATE_DATA => admin::replicas::sync_state;
    28 GET_BROKER_RUNTIME_INFO => admin::status::runtime_info;
    315 VIEW_BROKER_STATS_DATA => admin::statistics::view;
}

/// Makes this node serve the calls of the remoting front ends.
pub(super) fn register_calls(server: &Server) {
    let calls = server.broker.calls();
    let server = &Arc::new(server.clone());
    calls.register::<routing::Forwarded>(server);
    calls.register::<send::forward::ForwardedSends>(server);
    calls.register::<members::ListMembers>(server);
    calls.register::<members::MembersChanged>(server);
    calls.register::<members::Unregister>(server);
    calls.register::<transaction::SendCheck>(server);
    calls.register::<reply::PushReply>(server);
    calls.register::<locks::ChangeLocks>(server);
    calls.register::<query::FindMessages>(server);
    calls.register::<light::ReadLightOffsets>(server);
    calls.register::<light::ReadLightTime>(server);
    calls.register::<light::ListLightQueues>(server);
    calls.register::<admin::progress::ReadStoreTime>(server);
    calls.register::<admin::topics::PurgeQueues>(server);
    calls.register::<admin::groups::DeleteProgress>(server);
    calls.register::<admin::statistics::ReadStatistics>(server);
    calls.register::<admin::groups::FindGroups>(server);
    calls.register::<admin::connections::FindProducers>(server);
    calls.register::<admin::connections::CallConsumer>(server);
}

impl Call for routing::Forwarded {
    const NAME: &'static str = "remoting.forward";
    type Service = Server;
    type Response = Command;

    fn options(&self) -> CallOptions {
        match self.hold {
            Some(hold) => CallOptions::idempotent(hold + 2 * LEADER_WAIT).with_traffic(Traffic::LongPolls),
            None => CallOptions::at_most_once(2 * LEADER_WAIT).with_traffic(Traffic::Messages),
        }
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self { command, origin, hold } = self;
        let name = name(command.code).unwrap_or_default();
        let client = server.broker.resources().forwarded(&origin.session, Protocol::Remoting);
        handle(server, &Request { client, name, command, origin, connection: None, hold_left: hold }).await
    }
}

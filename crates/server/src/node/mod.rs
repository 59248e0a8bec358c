//! Node lifecycle: startup, serving until a signal or a fatal error, and clean shutdown.

#[cfg(target_env = "gnu")]
mod allocator;
mod audit_copy;
mod bucket_check;
mod certificate_hosts;
mod certificate_metrics;
mod dependencies;
mod directories;
pub(crate) mod disk_faults;
pub(crate) mod exit;
pub(crate) mod hangup;
pub(crate) mod log_fields;
mod log_output;
pub(crate) mod logging;
pub(crate) mod open_files;
pub(crate) mod ports;
pub(crate) mod private_files;
mod process_metrics;
mod recent_log;
mod shutdown;
mod signals;
mod tls_files;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use duolog_broker::api::{BrokerConfigValue, CoordinatorConfig};
use duolog_broker::{BootstrapUser, Broker, Settings};
use duolog_cluster::{ClusterOptions, NodeAddress, StartError};
use duolog_commit_log::LogOptions;
use duolog_http::{HttpConfig, HttpState, LogLevelSwitch};
use duolog_kafka::{KafkaConfig, KafkaServer};
use duolog_link::Links;
use duolog_net::Network;
use duolog_node::identity::{Identity, NodeFile};
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_raft::transport::tls::NodeTls;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_rocketmq::{AccessConfig, FrontEnds, RemotingConfig, RocketmqConfig};
use duolog_security::scram;
use duolog_types::{NodeId, Protocol, User, UserType, VERSION, format_address, quick_build_notice};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::config::{self, FromEnvironment, Loaded, Node, NodeConfig, ResolvedListener};
use crate::node::certificate_metrics::CertificateMetrics;
use crate::node::dependencies::Dependencies;
use crate::node::open_files::ConnectionLimits;
use crate::node::ports::BoundPorts;
use crate::node::process_metrics::ProcessMetrics;
use crate::node::recent_log::RECENT_LOG;
use crate::node::signals::ShutdownSignals;
use crate::node::tls_files::TlsFiles;

/// The ports that open when the metadata is loaded.
struct ClientPorts {
    kafka: BoundPorts,
    rocketmq: BoundPorts,
    remoting: BoundPorts,
    /// Covers the HTTP and node-to-node ports too.
    certificates: CertificateMetrics,
    dependencies: Dependencies,
    /// The admin API opens with them.
    http_config: HttpConfig,
}

/// A planned end of a node.
enum Stop {
    /// It received a shutdown signal.
    Signal,
    /// It was removed from the cluster while it ran.
    Removed,
}

/// Runs the node until a shutdown signal, its removal or a fatal error. Its threads run on, until [`exit::now`].
pub fn run(loaded: Loaded) -> anyhow::Result<()> {
    #[cfg(target_env = "gnu")]
    allocator::configure(loaded.config.memory_plan().limit_bytes);
    let Loaded { config, environment, warnings } = loaded;
    logging::init(&config.logging, &config.data_dir).map_err(config::Invalid)?;
    if let Some(notice) = quick_build_notice(VERSION) {
        tracing::info!(version = VERSION, "{notice}");
    }
    // This comes before the first write. The start repeats it under the directory's lock.
    NodeFile::check_level(&config.data_dir).map_err(|error| config::Invalid(error.into()))?;
    tracing::info!(limit_bytes = config.memory_plan().limit_bytes, "set the memory limit");
    open_files::raise_limit();
    let http_config = http_config(&config, &environment);
    for FromEnvironment { key, variable, .. } in environment {
        tracing::info!(key, variable, "config key set by environment variable");
    }
    for warning in
        warnings.into_iter().chain(private_files::warning(&config.data_dir)).chain(certificate_hosts::warnings(&config))
    {
        tracing::warn!("{warning}");
    }
    directories::check(&config.data_dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("client").build()?;
    let runtime: &Runtime = Box::leak(Box::new(runtime));
    let bind = |protocol| BoundPorts::bind(&config, protocol);
    let kafka = bind(Protocol::Kafka)?;
    let rocketmq = bind(Protocol::Rocketmq)?;
    let http = bind(Protocol::Http)?;
    let remoting = bind(Protocol::Remoting)?;
    let options = cluster_options(&config)?;
    let acceptors = [&kafka, &rocketmq, &remoting, &http].into_iter().flat_map(BoundPorts::acceptors);
    let certificates =
        CertificateMetrics(acceptors.chain(options.tls.as_ref().map(NodeTls::acceptor)).cloned().collect());
    let tls_files = options.tls.as_ref().map(|tls| TlsFiles::watch(certificates.0.clone(), tls.connector.clone()));
    let authenticator = Arc::new(config.auth.authenticator().map_err(anyhow::Error::msg)?);
    runtime.spawn(authenticator.clone().refresh_keys());
    hangup::handle(runtime, config.logging.audit_path.clone(), authenticator.clone())?;
    let dependencies = Dependencies { authenticator, tls_files: tls_files.transpose()? };
    let http_state = HttpState::default();
    let listener = runtime.block_on(async { http.listen() })?;
    let rocketmq_protocols = usize::from(!rocketmq.is_empty()) + usize::from(!remoting.is_empty());
    let limits = ConnectionLimits::of_this_process(rocketmq_protocols);
    let listen = || runtime.block_on(async { ShutdownSignals::listen() });
    let signals = listen()?;
    let early_exit = runtime.spawn(listen()?.exit_during_recovery());
    let http = runtime.spawn(duolog_http::serve(listener, limits.http, http_state.clone()));
    let check = options.bucket.as_ref().map(|bucket| {
        bucket_check::run(bucket, &config.bucket, &config.data_dir, duolog_cluster::reaches_member(&options))
    });
    let bucket_setting = check.map(|check| runtime.block_on(check)).transpose()?;
    // A start that fails to set the directory aside must not be repeated forever.
    let was_rolled_back = Identity::is_rolled_back(&config.data_dir);
    let broker = Broker::start(settings(&config), options, runtime.handle()).map_err(start_error);
    let broker =
        broker.map_err(|error| if was_rolled_back { error } else { restart_if_rolled_back(&config, error) })?;
    let broker: &Broker = Box::leak(Box::new(broker));
    early_exit.abort();
    if let Some(setting) = bucket_setting {
        setting.record();
    }
    runtime.spawn(limits.check_replicas(rocketmq_protocols, broker.clone()));
    runtime.spawn(open_files::monitor(broker.clone()));
    runtime.spawn(dependencies.clone().report(broker.clone()));
    let ports = ClientPorts { kafka, rocketmq, remoting, certificates, dependencies, http_config };
    let result = runtime.block_on(serve(&config, limits, broker.clone(), signals, ports, &http_state, http));
    let result = result.inspect_err(|error| exit::record(broker, Some(error)));
    let result = result.map_err(|error| restart_if_rolled_back(&config, error));
    // After a fatal error the node can no longer keep its guarantees, so it exits without flushing.
    match result.inspect_err(|error| tracing::error!(reason = %error, "fatal error, exiting"))? {
        Stop::Signal => {
            let closed = broker.replication().close().context("failed to shut down cleanly");
            closed.inspect_err(|error| exit::record(broker, Some(error)))?;
            broker.record_exit(None);
            tracing::info!("stopped cleanly");
        }
        Stop::Removed => {
            tracing::info!("node {} was removed from the cluster, exiting", config.node_id);
            exit::record(broker, None);
        }
    }
    Ok(())
}

/// A node whose data directory went back in time continues with a new start, which sets the directory aside.
fn restart_if_rolled_back(config: &NodeConfig, error: anyhow::Error) -> anyhow::Error {
    if !Identity::is_rolled_back(&config.data_dir) {
        return error;
    }
    tracing::warn!(reason = format!("{error:#}"), "restarting to refill this node");
    error.context(format!("failed to restart ({}); start the node again", exit::restart()))
}

/// Marks the errors that a restart with the same config cannot fix.
fn start_error(error: StartError) -> anyhow::Error {
    match error {
        StartError::NotListed(_) => config::Invalid(error.into()).into(),
        error => error.into(),
    }
}

async fn serve(
    config: &NodeConfig,
    limits: ConnectionLimits,
    broker: Broker,
    mut signals: ShutdownSignals,
    mut ports: ClientPorts,
    http_state: &HttpState,
    mut http: JoinHandle<()>,
) -> anyhow::Result<Stop> {
    let stop = CancellationToken::new();
    let authenticator = ports.dependencies.authenticator.clone();
    let memory_bytes = config.memory_plan().limit_bytes;
    let kafka_config = KafkaConfig {
        frame_bytes_max: KafkaConfig::default().frame_bytes_max.min(memory_bytes / 5),
        connections_max: limits.kafka,
        authenticator: authenticator.clone(),
        reauthentication_ms: config.auth.reauthentication_ms,
        ..KafkaConfig::default()
    };
    let kafka = KafkaServer::new(broker.clone(), kafka_config);
    let rocketmq = FrontEnds::new(
        broker.clone(),
        (!ports.rocketmq.is_empty()).then(|| rocketmq_config(config, limits)),
        (!ports.remoting.is_empty()).then(|| remoting_config(config, limits)),
    );
    let links = Links::start(broker.clone(), Network::default());
    let is_accepting = Arc::new(AtomicBool::new(false));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(ProcessMetrics::new()));
    registry.register(
        "duolog_memory_limit_bytes",
        "The memory limit of the node",
        ConstGauge::new(memory_bytes as u64),
    );
    registry.register_collector(Box::new(ports.certificates));
    registry.register_collector(Box::new(ports.dependencies));
    broker.operations().register_metrics(&mut registry, config.metrics.per_partition);
    kafka.metrics().register(&mut registry);
    rocketmq.register_metrics(&mut registry);
    links.register_metrics(&mut registry);
    http_state.open(ports.http_config, broker.clone(), links, Arc::new(registry), authenticator, is_accepting.clone());
    let mut serving = JoinSet::new();
    let known = broker.clone();
    let stopped = stop.clone();
    serving.spawn(async move {
        stopped.run_until_cancelled(known.wait_until_loaded(Broker::METADATA_LOAD_TIMEOUT)).await;
        let (open_ports, added_remoting) = ports.remoting.follow_topology(known.replication().watch_topology());
        let kafka_ports = ports.kafka.listen()?;
        let grpc = ports.rocketmq.listen()?;
        let remoting = ports.remoting.listen()?;
        is_accepting.store(true, Ordering::Relaxed);
        tokio::join!(
            kafka.serve(kafka_ports, Box::pin(stopped.clone().cancelled_owned())),
            rocketmq.serve(duolog_rocketmq::Ports { grpc, remoting, added_remoting }, stopped),
            open_ports,
        );
        anyhow::Ok(())
    });
    let rocketmq_listen = config.listen.rocketmq.map(|address| address.to_string());
    let remoting_listen = config.listen.remoting.map(|address| address.to_string());
    tracing::info!(node_id = config.node_id, kafka = %config.listen.kafka, rocketmq = rocketmq_listen, remoting = remoting_listen, http = %config.listen.http, grpc = %config.listen.grpc, "node started");
    let mut fatal = broker.fatal();
    let outcome = tokio::select! {
        () = shutdown::prepare_on_signal(config, &broker, &mut signals) => Ok(Stop::Signal),
        reason = fatal.wait_for(Option::is_some) => {
            let reason = reason.ok().and_then(|reason| reason.clone()).unwrap_or_default();
            if broker.replication().has_left() { Ok(Stop::Removed) } else { Err(anyhow::anyhow!(reason)) }
        }
        Some(result) = serving.join_next() => Err(match result {
            Ok(Ok(())) => anyhow::anyhow!("the client listeners stopped unexpectedly"),
            Ok(Err(error)) => error,
            Err(panic) => anyhow::anyhow!("the client listeners failed: {panic}"),
        }),
        Err(panic) = &mut http => Err(anyhow::anyhow!("the HTTP server failed: {panic}")),
    };
    if matches!(outcome, Ok(Stop::Removed)) {
        shutdown::prepare_after_removal(config, &broker, &mut signals).await;
    }
    stop.cancel();
    http.abort();
    if outcome.is_ok() {
        // Connections that are still open after the timeout are dropped.
        let _ = tokio::time::timeout(Duration::from_secs(5), serving.join_next()).await;
    }
    outcome
}

fn http_config(config: &NodeConfig, environment: &[FromEnvironment]) -> HttpConfig {
    let config = config.clone();
    HttpConfig {
        data_dir: config.data_dir.clone(),
        route_refresh_interval: Duration::from_millis(config.broker.route_refresh_interval_ms),
        is_development: config.is_development || config.advertises_loopback_insecurely(),
        has_public_metrics: config.auth.public_metrics,
        init_user: config.auth.init_user.clone(),
        schema_registry: config
            .schema_registry
            .url()
            .expect("the config is validated")
            .map(duolog_schemas::Registry::new),
        node_config: config.redacted().map_err(|error| error.to_string()),
        node_settings: config.effective(environment).map_err(|error| error.to_string()),
        log_level: Arc::new(LogLevelSwitch::new(logging::set_level)),
        recent_log: Box::new(move || RECENT_LOG.lines().into_iter().map(|line| config.redact_line(line)).collect()),
    }
}

fn rocketmq_config(config: &NodeConfig, limits: ConnectionLimits) -> RocketmqConfig {
    let own = config.own_node();
    let auth = &config.auth;
    RocketmqConfig {
        own_address: format_address(&own.host, own.rocketmq_port),
        connections_max: limits.rocketmq,
        access: AccessConfig {
            signature_age_ms_max: auth.signature_max_age_ms,
            any_time_zone: auth.signature_any_time_zone,
            ..AccessConfig::default()
        },
        ..RocketmqConfig::default()
    }
}

fn remoting_config(config: &NodeConfig, limits: ConnectionLimits) -> RemotingConfig {
    RemotingConfig {
        cluster_name: config.remoting_cluster_name(),
        connections_max: limits.rocketmq,
        resolver: Some(Default::default()),
    }
}

fn bootstrap_user(config: &NodeConfig) -> Option<BootstrapUser> {
    let auth = &config.auth;
    let name = auth.init_user.clone()?;
    let scram = auth.init_user_password.as_ref().map(scram::verifiers).unwrap_or_default();
    let signing_secret =
        auth.init_user_secret.as_ref().zip(auth.secrets_key()).map(|(secret, key)| key.encrypt(&name, secret));
    Some(BootstrapUser { name, user: User { scram, signing_secret, user_type: UserType::Super, ..User::default() } })
}

fn settings(config: &NodeConfig) -> Settings {
    let memory = config.memory_plan();
    Settings {
        num_partitions: config.broker.num_partitions,
        auto_create_topics: config.broker.auto_create_topics_enable,
        delete_topics: config.broker.delete_topic_enable,
        delay_levels: config.broker.message_delay_level.parse().expect("the config was validated"),
        retention_check_interval: Duration::from_millis(config.broker.retention_check_interval_ms),
        compaction_check_interval: Duration::from_millis(config.broker.compaction_check_interval_ms),
        compaction_bytes_per_second: config.broker.compaction_bytes_per_second,
        cached_producers_max: memory.cached_producers_max,
        in_flight_bytes_max: duolog_types::limits::IN_FLIGHT_BYTES_MAX,
        produce_linger_max: Duration::from_millis(config.broker.produce_linger_max_ms),
        key_maps_bytes: memory.key_maps_bytes,
        offsets_retention: Duration::from_millis(config.broker.offsets_retention_ms),
        offsets_retention_check_interval: Duration::from_millis(config.broker.offsets_retention_check_interval_ms),
        producer_id_expiration: Duration::from_millis(config.broker.producer_id_expiration_ms),
        transaction_max_timeout: Duration::from_millis(config.broker.transaction_max_timeout_ms),
        transactional_id_expiration: Duration::from_millis(config.broker.transactional_id_expiration_ms),
        producer_id_expiration_check_interval: Duration::from_millis(
            config.broker.producer_id_expiration_check_interval_ms,
        ),
        deliveries_max: memory.deliveries_max(),
        consumer_offset_interval: Duration::from_millis(config.broker.consumer_offset_interval_ms),
        renew_max: Duration::from_millis(config.broker.renew_max_ms),
        limits: memory.clients,
        write_buffer_bytes: memory.write_buffer_bytes,
        block_cache_bytes: memory.block_cache_bytes,
        bucket_cache_bytes: memory.bucket_cache_bytes,
        bucket_collect_interval: Duration::from_millis(config.bucket.collect_interval_ms),
        groups: CoordinatorConfig {
            initial_rebalance_delay_ms: config.broker.group_initial_rebalance_delay_ms.try_into().unwrap_or(u32::MAX),
            consumer_group_size_max: config.broker.group_consumer_max_size as usize,
            session_timeout_ms_max: config.broker.group_max_session_timeout_ms,
            group_size_max: config.broker.group_max_size as usize,
            session_timeout_ms_min: config.broker.group_min_session_timeout_ms,
            share_group_size_max: config.broker.group_share_max_size as usize,
            ..CoordinatorConfig::default()
        },
        broker_configs: broker_configs(config),
        authorization_enabled: config.auth.authorization_enabled,
        bootstrap_user: bootstrap_user(config),
        secrets_key: config.auth.secrets_key(),
    }
}

/// The node's configs under their Kafka names. All are read-only at runtime.
fn broker_configs(config: &NodeConfig) -> Vec<BrokerConfigValue> {
    const MS_PER_MINUTE: u64 = 60_000;
    let broker = &config.broker;
    let default = crate::config::Broker::default();
    let set = |name, value: u64, default: u64| value_of(name, value.to_string(), Some(default.to_string()));
    let fixed = |name, value: &str| value_of(name, value.to_owned(), Some(value.to_owned()));
    let listeners = config.client_listeners();
    let per_listener = |describe: fn(&ResolvedListener) -> String| {
        let kafka = listeners.iter().filter(|listener| listener.endpoint.protocol == Protocol::Kafka);
        let items =
            kafka.map(|listener| format!("{}:{}", listener.endpoint.listener.to_uppercase(), describe(listener)));
        items.collect::<Vec<_>>().join(",")
    };
    let advertised = per_listener(|listener| format!("//{}", listener.endpoint.address()));
    let auto_create = (broker.auto_create_topics_enable, default.auto_create_topics_enable);
    vec![
        value_of("advertised.listeners", advertised, None),
        value_of("broker.id", config.node_id.to_string(), None),
        value_of("auto.create.topics.enable", auto_create.0.to_string(), Some(auto_create.1.to_string())),
        // The broker adds the current value.
        fixed(Broker::REPLICATION_FACTOR_CONFIG, ""),
        value_of(
            "delete.topic.enable",
            broker.delete_topic_enable.to_string(),
            Some(default.delete_topic_enable.to_string()),
        ),
        set(
            "group.initial.rebalance.delay.ms",
            broker.group_initial_rebalance_delay_ms,
            default.group_initial_rebalance_delay_ms,
        ),
        set("group.consumer.max.size", broker.group_consumer_max_size.into(), default.group_consumer_max_size.into()),
        set(
            "group.max.session.timeout.ms",
            broker.group_max_session_timeout_ms.into(),
            default.group_max_session_timeout_ms.into(),
        ),
        set("group.max.size", broker.group_max_size.into(), default.group_max_size.into()),
        set(
            "group.min.session.timeout.ms",
            broker.group_min_session_timeout_ms.into(),
            default.group_min_session_timeout_ms.into(),
        ),
        set("group.share.max.size", broker.group_share_max_size.into(), default.group_share_max_size.into()),
        value_of(
            "listener.security.protocol.map",
            per_listener(|listener| listener.security_protocol().to_owned()),
            None,
        ),
        value_of("listeners", per_listener(|listener| format!("//{}", listener.address)), None),
        set("log.cleaner.backoff.ms", broker.compaction_check_interval_ms, default.compaction_check_interval_ms),
        value_of("log.dirs", config.data_dir.display().to_string(), None),
        set("log.retention.check.interval.ms", broker.retention_check_interval_ms, default.retention_check_interval_ms),
        set("max.connections.per.ip", broker.max_connections_per_ip.into(), default.max_connections_per_ip.into()),
        fixed("max.incremental.fetch.session.cache.slots", &KafkaConfig::default().fetch_sessions_max.to_string()),
        set("num.partitions", u64::from(broker.num_partitions), u64::from(default.num_partitions)),
        set(
            "offsets.retention.check.interval.ms",
            broker.offsets_retention_check_interval_ms,
            default.offsets_retention_check_interval_ms,
        ),
        set(
            "offsets.retention.minutes",
            broker.offsets_retention_ms.div_ceil(MS_PER_MINUTE),
            default.offsets_retention_ms / MS_PER_MINUTE,
        ),
        set(
            "producer.id.expiration.check.interval.ms",
            broker.producer_id_expiration_check_interval_ms,
            default.producer_id_expiration_check_interval_ms,
        ),
        set("producer.id.expiration.ms", broker.producer_id_expiration_ms, default.producer_id_expiration_ms),
        set("transaction.max.timeout.ms", broker.transaction_max_timeout_ms, default.transaction_max_timeout_ms),
        set(
            "transactional.id.expiration.ms",
            broker.transactional_id_expiration_ms,
            default.transactional_id_expiration_ms,
        ),
    ]
}

fn value_of(name: &'static str, value: String, default: Option<String>) -> BrokerConfigValue {
    BrokerConfigValue { name, value, default }
}

/// The nodes of `[[nodes]]`.
pub fn node_addresses(config: &NodeConfig) -> Vec<NodeAddress> {
    let address = |node: &Node| NodeAddress {
        id: NodeId(node.id),
        host: node.host.clone(),
        grpc_port: node.grpc_port,
        endpoints: config.endpoints(node),
    };
    config.nodes.iter().map(address).collect()
}

pub fn log_options(config: &NodeConfig) -> LogOptions {
    LogOptions {
        segment_size_bytes: config.log.segment_size_bytes,
        flush_bytes: config.log.flush_bytes,
        // openraft acknowledges only after a flush, and the leader lease must not expire meanwhile.
        flush_delay_ms_max: u32::try_from(config.raft.election_timeout_min_ms / 4).unwrap_or(u32::MAX),
        tail_cache_bytes: config.memory_plan().log_tail_bytes,
        allocation_step_bytes: config.log.segment_size_bytes.min(64 << 20),
        ..LogOptions::default()
    }
}

fn cluster_options(config: &NodeConfig) -> Result<ClusterOptions, config::Invalid> {
    let tls =
        config.tls.files().as_ref().map(NodeTls::new).transpose().map_err(|error| config::Invalid(error.into()))?;
    let mapped =
        config.client_listeners().into_iter().filter(|listener| listener.address.port() != listener.endpoint.port);
    Ok(ClusterOptions {
        cluster_name: config.cluster_name.clone(),
        node_id: NodeId(config.node_id),
        data_dir: config.data_dir.clone(),
        broker_groups: config.least_broker_groups(),
        scales_broker_groups: config.scales_broker_groups(),
        replication_factor: config.replication_factor,
        rack: config.rack.clone().filter(|rack| !rack.is_empty()),
        join: config.join_addresses(),
        auto_join: config.admits_new_nodes(),
        boot_id_path: config.boot_id_path.clone(),
        grpc_listen: config.listen.grpc,
        tls,
        bucket: config.bucket.open().map_err(|error| config::Invalid(error.into()))?,
        nodes: node_addresses(config),
        restore: config.bucket.restore.clone(),
        mapped_endpoints: mapped.map(|listener| listener.endpoint).collect(),
        log: log_options(config),
        disk: disk_faults::disk(&config.testing),
        disk_free_bytes_min: config.log.disk_free_bytes_min,
        scrub: ScrubOptions {
            bytes_per_second: config.log.scrub_bytes_per_second,
            interval_ms: config.log.scrub_interval_ms,
        },
        cleaner: CleanerOptions {
            interval_ms: config.log.cleaner_interval_ms,
            bytes_per_second: config.log.cleaner_bytes_per_second,
            pack_after_ms: config.log.pack_after_ms,
            pack_idle_ms: config.log.pack_idle_ms,
        },
        times: RaftTimes {
            heartbeat_interval_ms: config.raft.heartbeat_interval_ms,
            election_timeout_min_ms: config.raft.election_timeout_min_ms,
            election_timeout_max_ms: config.raft.election_timeout_max_ms,
        },
        #[cfg(feature = "test-util")]
        drop_received_marks: config.testing.drop_received_marks,
        #[cfg(not(feature = "test-util"))]
        drop_received_marks: false,
        shards_max: config.testing.shards_max,
        busy_lane_bytes: config.testing.busy_lane_bytes,
    })
}

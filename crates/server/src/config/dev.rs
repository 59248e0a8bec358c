//! The config of `duolog start --dev`: a single open node. The environment overrides it, as it overrides a file.

use std::net::SocketAddr;

use super::Loaded;
use super::keys::KEYS;
use super::memory::{DEFAULT_LIMIT_BYTES, MIB};

/// The listeners that `[[nodes]]` advertises, and their ports.
/// The image's environment moves them from loopback to all interfaces.
const PORTS: [(&str, u16); 4] = [("kafka", 9092), ("rocketmq", 8081), ("remoting", 9876), ("grpc", 7070)];
/// A smaller container lowers it.
const MEMORY_BYTES_MAX: usize = 512 * MIB;
const CONFIG: &str = r#"
cluster_name = "duolog-dev"
node_id = 0
data_dir = "duolog-data"
broker_groups = 2

[log]
segment_size_bytes = 67108864
disk_free_bytes_min = 268435456

[broker]
group_initial_rebalance_delay_ms = 0
shutdown_wait_max_ms = 0
"#;

impl Loaded {
    /// The development node's config, with environment overrides.
    ///
    /// # Errors
    /// A variable is invalid, or names another node.
    pub fn dev() -> anyhow::Result<Self> {
        parse(&super::load::variables(), *DEFAULT_LIMIT_BYTES)
            .map_err(|error| anyhow::anyhow!("--dev: {}", error.trim_end()))
    }
}

/// `available_bytes` is the default of `memory.limit_bytes` for other nodes.
fn parse(variables: &[(String, String)], available_bytes: usize) -> Result<Loaded, String> {
    let variable = |key: &str, list_index| {
        let name = KEYS.iter().find(|known| known.name == key).expect("the key exists").variable(list_index);
        variables.iter().find(|(known, _)| *known == name)
    };
    // `--dev` is the image's default. A cluster whose command was forgotten must not inherit `allow_insecure`.
    if let Some((name, _)) = variable("join", 0).or(variable("nodes.id", 1)) {
        return Err(format!(
            "{name} names another node, but a development node runs alone. Use the command `start` without --dev"
        ));
    }
    let mut listen = "[listen]\nallow_insecure = true\nhttp = \"127.0.0.1:8090\"\n".to_owned();
    let mut node = "[[nodes]]\nid = 0\nhost = \"127.0.0.1\"\n".to_owned();
    for (listener, default) in PORTS {
        listen += &format!("{listener} = \"127.0.0.1:{default}\"\n");
        // An advertised port follows its listener. Otherwise clients would be sent to whatever program has the default port.
        let moved = variable(&format!("listen.{listener}"), 0).and_then(|(_, value)| value.parse::<SocketAddr>().ok());
        node += &format!("{listener}_port = {}\n", moved.map_or(default, |address| address.port()));
    }
    let memory = format!("[memory]\nlimit_bytes = {}\n", available_bytes.min(MEMORY_BYTES_MAX));
    let mut loaded = super::load::parse(&format!("{CONFIG}{memory}{listen}{node}"), variables)?;
    loaded.config.is_development = true;
    let access = if loaded.config.auth.authentication_enabled {
        "this is a development node"
    } else {
        "this development node is open: whoever reaches its ports can read and change everything"
    };
    let listeners = loaded.config.client_listeners();
    let advertised = listeners
        .iter()
        .map(|listener| format!("{} at {}", listener.key.trim_start_matches("listen."), listener.endpoint.address()));
    let advertised = advertised.collect::<Vec<_>>().join(", ");
    loaded.warnings.push(format!("{access}. Its data is not replicated. Clients must reach {advertised}"));
    Ok(loaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> Result<Loaded, String> {
        parse(&[(name.to_owned(), value.to_owned())], usize::MAX)
    }

    #[test]
    fn a_small_container_lowers_the_memory_limit() {
        let limit_mib = |available_mib| parse(&[], available_mib * MIB).unwrap().config.memory_plan().limit_bytes / MIB;
        assert_eq!([288, 512, 4_096].map(limit_mib), [288, 512, 512]);
    }

    #[test]
    fn a_mapped_port_is_advertised_but_not_bound() {
        let Loaded { config, warnings, .. } = with("DUOLOG_NODES_0_KAFKA_PORT", "19092").unwrap();
        assert!(config.is_development);
        assert_eq!(config.listen.kafka.to_string(), "127.0.0.1:9092");
        assert!(warnings[0].contains("is open") && warnings[0].contains("kafka at 127.0.0.1:19092"), "{warnings:?}");
    }

    #[test]
    fn a_moved_listener_is_advertised() {
        let node = |name| with(name, "127.0.0.1:19000").unwrap().config.nodes.remove(0);
        assert_eq!(node("DUOLOG_LISTEN_KAFKA").kafka_port, 19_000);
        assert_eq!(node("DUOLOG_LISTEN_ROCKETMQ").rocketmq_port, 19_000);
        assert_eq!(node("DUOLOG_LISTEN_REMOTING").remoting_port, 19_000);
        assert_eq!(node("DUOLOG_LISTEN_GRPC").grpc_port, 19_000);
    }

    #[test]
    fn the_environment_of_a_cluster_is_refused() {
        for (name, value) in [("DUOLOG_JOIN", "other:7070"), ("DUOLOG_NODES_1_ID", "1")] {
            let error = with(name, value).unwrap_err();
            assert!(error.contains(name) && error.contains("without --dev"), "{error}");
        }
    }
}

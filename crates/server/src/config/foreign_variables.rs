//! The variables that start with `DUOLOG_`, but are not meant for a node's config.

use super::keys::VARIABLE_PREFIX;

/// Those of the command line, Compose and the tests.
const NAMES: [&str; 8] =
    ["SOURCE_PASSWORD", "DEV_LISTEN", "IMAGE", "BINARY", "CLIENTS_DIR", "IN_FLIGHT", "SEED", "SEEDS"];
const PREFIXES: [&str; 2] = ["CLIENT_", "CHAOS_"];

pub(super) fn is_foreign(name: &str, value: &str) -> bool {
    let key = name.strip_prefix(VARIABLE_PREFIX).unwrap_or(name);
    NAMES.contains(&key) || PREFIXES.iter().any(|prefix| key.starts_with(prefix)) || is_service_link(name, value)
}

/// Whether Kubernetes derives the variable from a Service whose name starts with `duolog`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    (name.ends_with("_PORT") && value.contains("://"))
        || words.windows(2).any(|words| matches!(words, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|words| matches!(words, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_links_and_client_settings_are_foreign() {
        for (name, value, expected) in [
            ("DUOLOG_KAFKA_PORT", "tcp://10.0.0.1:9092", true),
            ("DUOLOG_KAFKA_PORT", "9092", false),
            ("DUOLOG_0_SERVICE_PORT_KAFKA", "9092", true),
            ("DUOLOG_PORT_9092_TCP_ADDR", "10.0.0.1", true),
            ("DUOLOG_CLIENT_PROFILE", "production", true),
            ("DUOLOG_LOG_LEVEL", "debug", false),
        ] {
            assert_eq!(is_foreign(name, value), expected, "{name}={value}");
        }
    }
}

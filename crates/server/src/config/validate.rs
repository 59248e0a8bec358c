//! Config validation: value ranges and constraints between keys.

use duolog_broker::api::DelayLevels;
use duolog_types::limits;
use duolog_types::topology::{BROKER_GROUPS_MAX, REPLICATION_FACTORS};

use super::listeners::{host_and_port, is_reachable};
use super::security::Auth;
use super::{Authentication, Broker, Log, Node, NodeConfig, Raft};

/// Kafka's broker ids are signed.
const NODE_ID_MAX: u64 = i32::MAX as u64;
const RACK_BYTES_MAX: usize = 255;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

impl NodeConfig {
    /// # Errors
    /// A message that names the key, its value and the expected value.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.cluster_name.trim().is_empty() {
            return Err(format!("cluster_name = {:?}: expected a name", self.cluster_name));
        }
        if self.data_dir.as_os_str().is_empty() {
            return Err("data_dir = \"\": expected a directory".to_owned());
        }
        if let Some(count) = self.broker_groups.filter(|count| !(2..=BROKER_GROUPS_MAX).contains(count)) {
            return Err(format!(
                "broker_groups = {count}: expected 2 to {BROKER_GROUPS_MAX}; the first is the system group, which holds no records"
            ));
        }
        if !REPLICATION_FACTORS.contains(&self.replication_factor) {
            return Err(format!("replication_factor = {}: expected 3 or 5", self.replication_factor));
        }
        if let Some(rack) = self.rack.as_ref().filter(|rack| rack.len() > RACK_BYTES_MAX) {
            return Err(format!("rack = {rack:?}: expected at most {RACK_BYTES_MAX} bytes"));
        }
        if let Some(address) = self.join.iter().find(|address| host_and_port(address).is_none()) {
            return Err(format!("join has {address:?}: expected a member's host and grpc_port, such as \"b1:7070\""));
        }
        self.check_memory()?;
        for (i, node) in self.nodes.iter().enumerate() {
            if self.nodes[..i].iter().any(|other| other.id == node.id) {
                return Err(format!("nodes.id = {}: listed twice", node.id));
            }
            node.check()?;
        }
        if !self.nodes.iter().any(|node| node.id == self.node_id) {
            return Err(format!("node_id = {}: expected one of the ids of [[nodes]]", self.node_id));
        }
        self.tls.check()?;
        self.check_listeners()?;
        self.check_remoting_ports()?;
        self.auth.check()?;
        self.check_security_is_enforced()?;
        self.raft.check()?;
        self.broker.check()?;
        self.bucket.check()?;
        self.schema_registry.url()?;
        self.log.check()
    }

    /// Rejects the settings of an authentication that no listener uses. They suggest a protection that does not exist.
    fn check_security_is_enforced(&self) -> Result<(), String> {
        let auth = &self.auth;
        let default = Auth::default();
        let of_certificates = [
            ("tls.client_ca_path", self.tls.client_ca_path.is_some()),
            ("tls.principal_mapping_rules", self.tls.principal_mapping_rules.is_some()),
        ];
        let of_credentials = [
            ("auth.sasl_mechanisms", auth.sasl_mechanisms.is_some()),
            ("auth.oauth_jwks_url", auth.oauth_jwks_url.is_some()),
            ("auth.reauthentication_ms", auth.reauthentication_ms != default.reauthentication_ms),
            ("auth.signature_max_age_ms", auth.signature_max_age_ms != default.signature_max_age_ms),
            ("auth.signature_any_time_zone", auth.signature_any_time_zone != default.signature_any_time_zone),
        ];
        let of_tokens = [
            ("auth.oauth_principal_claim", auth.oauth_principal_claim != default.oauth_principal_claim),
            ("auth.oauth_groups_claim", auth.oauth_groups_claim.is_some()),
        ];
        let listeners = self.client_listeners();
        let uses = |authentication| listeners.iter().any(|listener| listener.authentication == authentication);
        for (keys, is_used, proof, remedy) in [
            (
                &of_certificates[..],
                uses(Authentication::Certificate),
                "user certificates",
                "Add one with authentication = \"certificate\"",
            ),
            (
                &of_credentials[..],
                uses(Authentication::Credentials),
                "credentials",
                "Set auth.authentication_enabled = true",
            ),
            (&of_tokens[..], auth.oauth_jwks_url.is_some(), "tokens", "Set auth.oauth_jwks_url"),
        ] {
            if !is_used && let Some((key, _)) = keys.iter().find(|(_, is_set)| *is_set) {
                return Err(format!(
                    "{key}: it would have no effect, because no listener checks {proof}. {remedy}, or remove the key"
                ));
            }
        }
        Ok(())
    }
}

impl Node {
    fn check(&self) -> Result<(), String> {
        let Self { id, host, .. } = self;
        if *id > NODE_ID_MAX {
            return Err(format!("nodes.id = {id}: expected at most {NODE_ID_MAX}"));
        }
        if !is_reachable(host) {
            return Err(format!(
                "nodes.host = {host:?} of node {id}: expected a host name or an IP address at which clients and other nodes reach it, without a port"
            ));
        }
        for (name, port) in [("kafka_port", self.kafka_port), ("grpc_port", self.grpc_port)] {
            if port == 0 {
                return Err(format!("nodes.{name} = 0 of node {id}: expected a port of 1 to 65535"));
            }
        }
        Ok(())
    }
}

impl Raft {
    fn check(&self) -> Result<(), String> {
        let Self { heartbeat_interval_ms, election_timeout_min_ms: min, election_timeout_max_ms: max } = *self;
        if heartbeat_interval_ms == 0 || heartbeat_interval_ms.saturating_mul(3) > min {
            return Err(format!(
                "raft.heartbeat_interval_ms = {heartbeat_interval_ms}: expected at least 1 and at most a third of raft.election_timeout_min_ms = {min}"
            ));
        }
        if min >= max {
            return Err(format!(
                "raft.election_timeout_max_ms = {max}: expected more than raft.election_timeout_min_ms = {min}"
            ));
        }
        Ok(())
    }
}

impl Broker {
    fn check(&self) -> Result<(), String> {
        let max = limits::PARTITIONS_PER_TOPIC_MAX;
        if !(1..=max).contains(&self.num_partitions) {
            return Err(format!("broker.num_partitions = {}: expected 1 to {max}", self.num_partitions));
        }
        for (name, count) in [("ip", self.max_connections_per_ip), ("user", self.max_connections_per_user)] {
            if count == 0 {
                return Err(format!("broker.max_connections_per_{name} = 0: expected at least 1"));
            }
        }
        let levels = &self.message_delay_level;
        levels
            .parse::<DelayLevels>()
            .map_err(|expected| format!("broker.message_delay_level = {levels:?}: {expected}"))?;
        for (name, interval) in [
            ("retention_check_interval_ms", self.retention_check_interval_ms),
            ("compaction_check_interval_ms", self.compaction_check_interval_ms),
            ("offsets_retention_check_interval_ms", self.offsets_retention_check_interval_ms),
            ("producer_id_expiration_check_interval_ms", self.producer_id_expiration_check_interval_ms),
            ("transaction_max_timeout_ms", self.transaction_max_timeout_ms),
            ("transactional_id_expiration_ms", self.transactional_id_expiration_ms),
            ("consumer_offset_interval_ms", self.consumer_offset_interval_ms),
        ] {
            if interval == 0 {
                return Err(format!("broker.{name} = 0: expected at least 1 ms"));
            }
        }
        for (name, value) in [
            ("compaction_bytes_per_second", self.compaction_bytes_per_second),
            ("group_consumer_max_size", u64::from(self.group_consumer_max_size)),
            ("group_max_size", u64::from(self.group_max_size)),
            ("group_min_session_timeout_ms", u64::from(self.group_min_session_timeout_ms)),
            ("group_share_max_size", u64::from(self.group_share_max_size)),
        ] {
            if value == 0 {
                return Err(format!("broker.{name} = 0: expected at least 1"));
            }
        }
        let min = self.group_min_session_timeout_ms;
        let max = self.group_max_session_timeout_ms;
        if max < min {
            return Err(format!("broker.group_max_session_timeout_ms = {max}: expected at least the minimum, {min}"));
        }
        Ok(())
    }
}

impl Log {
    fn check(&self) -> Result<(), String> {
        if self.segment_size_bytes < SEGMENT_BYTES_MIN {
            return Err(format!(
                "log.segment_size_bytes = {}: expected at least {SEGMENT_BYTES_MIN}",
                self.segment_size_bytes
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::load;
    use super::super::tests::GOOD;

    #[test]
    fn security_setting_without_effect_is_rejected() {
        for table in [
            "[tls]\ncertificate_path = 'c'\nkey_path = 'k'\nca_path = 'a'\nclient_ca_path = 'u'",
            "[tls]\nprincipal_mapping_rules = 'DEFAULT'",
            "[auth]\nsasl_mechanisms = 'PLAIN'",
            "[auth]\noauth_jwks_url = 'file:///k'\noauth_issuer = 'i'\noauth_audience = 'a'",
            "[auth]\nreauthentication_ms = 1",
            "[auth]\nsignature_max_age_ms = 1",
            "[auth]\nsignature_any_time_zone = false",
            "[auth]\nauthentication_enabled = true\noauth_principal_claim = 'email'",
        ] {
            let error = load::parse(&format!("{GOOD}{table}"), &[]).unwrap_err();
            assert!(error.contains("would have no effect"), "{error}");
        }
    }

    #[test]
    fn invalid_config_is_reported() {
        for (from, to, expected) in [
            ("node_id = 0", "node_id = 7", "node_id = 7: expected one of the ids"),
            ("[listen]", "broker_groups = 1\n[listen]", "broker_groups = 1: expected 2 to 64"),
            ("[listen]", "replication_factor = 2\n[listen]", "replication_factor = 2: expected 3 or 5"),
            ("[listen]", "join = ['b1']\n[listen]", "join has \"b1\": expected"),
            ("cluster_name", "cluster_nane", "line 2"),
            ("[listen]", "[raft]\nelection_timeout_min_ms = 900\n[listen]", "raft.election_timeout_max_ms = 400"),
            ("[listen]", "[log]\nsegment_size_bytes = 5\n[listen]", "log.segment_size_bytes = 5: expected at least"),
            ("kafka = \"127.0.0.1:9092\"", "kafka = \"nowhere\"", "line 6"),
            ("kafka = \"127.0.0.1:9092\"", "kafka = \"localhost:9092\"", "expected an IP address and a port"),
            ("[listen]", "[listen]\nrocketmq = \"localhost\"", "expected an IP address and a port"),
            ("http = \"127.0.0.1:8090\"", "http = \"127.0.0.1:0\"", "listen.http = 127.0.0.1:0: expected a port"),
            ("cluster_name = \"c\"", "cluster_name = \" \"", "cluster_name = \" \": expected a name"),
            ("data_dir = \"/tmp/x\"", "data_dir = \"\"", "data_dir = \"\": expected a directory"),
            ("id = 0\nhost", "id = 2147483648\nhost", "nodes.id = 2147483648: expected at most 2147483647"),
            ("host = \"127.0.0.1\"", "host = \"\"", "nodes.host = \"\" of node 0: expected"),
            ("host = \"127.0.0.1\"", "host = \"0.0.0.0\"", "nodes.host = \"0.0.0.0\" of node 0: expected"),
            ("host = \"127.0.0.1\"", "host = \"::\"", "nodes.host = \"::\" of node 0: expected"),
            ("host = \"127.0.0.1\"", "host = \"b1:9092\"", "nodes.host = \"b1:9092\" of node 0: expected"),
            ("kafka_port = 9092", "kafka_port = 0", "nodes.kafka_port = 0 of node 0: expected"),
            ("grpc_port = 7070", "grpc_port = 0", "nodes.grpc_port = 0 of node 0: expected"),
            ("[listen]", "[broker]\ngroup_share_max_size = 0\n[listen]", "group_share_max_size = 0: expected"),
            ("[listen]", "[broker]\ngroup_max_session_timeout_ms = 5\n[listen]", "at least the minimum, 6000"),
            ("[listen]", "[broker]\nnum_partitions = 0\n[listen]", "broker.num_partitions = 0: expected 1 to 10000"),
            ("[listen]", "[broker]\nretention_check_interval_ms = 0\n[listen]", "expected at least 1 ms"),
            ("[listen]", "[listen]\nrocketmq = \"127.0.0.1:8081\"", "expected nodes.rocketmq_port of node 0"),
            ("[listen]", "[tls]\nkey_path = \"k.pem\"\n[listen]", "expected all of tls.certificate_path"),
            ("[listen]", "[auth]\nauthorization_enabled = true\n[listen]", "expected auth.authentication_enabled"),
            ("[listen]", "[auth]\ninit_user = \"root\"\n[listen]", "expected auth.init_user_password"),
            (
                "[listen]",
                "[auth]\ninit_user = \"root\"\ninit_user_secret = \"123456\"\n[listen]",
                "expected auth.secrets_key",
            ),
            ("[listen]", "[auth]\ninit_user = \"ANONYMOUS\"\ninit_user_password = \"p\"\n[listen]", "auth.init_user:"),
            ("[listen]", "[auth]\nsecrets_key = \"short\"\n[listen]", "expected at least 32 characters"),
            ("[listen]", "[auth]\nsasl_mechanisms = \"PLAIN, GSSAPI\"\n[listen]", "SASL mechanism \"GSSAPI\""),
            ("[listen]", "[auth]\nsasl_mechanisms = \"OAUTHBEARER\"\n[listen]", "expected auth.oauth_jwks_url"),
            ("[listen]", "[auth]\noauth_jwks_url = \"file:///keys\"\n[listen]", "auth.oauth_audience"),
            ("[listen]", "[auth]\ninit_user_secret = 123456\n[listen]", "init_user_secret: expected a quoted string"),
            ("[listen]", "[auth]\ninit_user_secret = open sesame\n[listen]", "line "),
            ("[listen]", "[auth]\ninit_user = \"a b\"\ninit_user_secret = \"123456\"\n[listen]", "auth.init_user:"),
            (
                "[listen]",
                "[auth]\ninit_user = \"root\"\ninit_user_secret = \"12345\"\n[listen]",
                "auth.init_user_secret:",
            ),
        ] {
            let error = load::parse(&GOOD.replacen(from, to, 1), &[]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

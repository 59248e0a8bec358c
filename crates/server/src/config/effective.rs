//! The effective config key by key, with the source of each value.

use duolog_http::NodeSetting;
use toml::Value;

use super::NodeConfig;
use super::keys::KEYS;
use super::load::{FromEnvironment, shown};

impl NodeConfig {
    /// The keys that have a value, without secrets.
    ///
    /// # Errors
    /// A value has no TOML form.
    pub fn effective(&self, environment: &[FromEnvironment]) -> Result<Vec<NodeSetting>, toml::ser::Error> {
        let mut config = self.clone();
        // The defaults of these keys depend on the machine.
        let plan = self.memory_plan();
        config.memory.limit_bytes = Some(plan.limit_bytes);
        config.memory.write_buffer_bytes = Some(plan.write_buffer_bytes);
        config.memory.log_tail_bytes = Some(plan.log_tail_bytes);
        config.memory.block_cache_bytes = Some(plan.block_cache_bytes);
        config.bucket.cache_bytes = Some(plan.bucket_cache_bytes);
        let effective = config.redacted_value()?;
        let given = self.redacted_value()?;
        let mut settings = Vec::new();
        for key in KEYS.iter() {
            let is_derived = values(&given, key.name).is_empty();
            for (list_index, value) in values(&effective, key.name) {
                let name = shown(key, list_index);
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                let source = match environment.iter().find(|from| from.key == name) {
                    Some(from) => from.variable.as_str(),
                    None if is_derived || value == key.default || is_same_list(&value, key.default) => "default",
                    None => "file",
                };
                if source != "default" || !name.starts_with("testing.") {
                    settings.push(NodeSetting { key: name, value, source: source.to_owned() });
                }
            }
        }
        Ok(settings)
    }
}

fn is_same_list(as_toml: &str, as_json: &str) -> bool {
    as_toml.starts_with('[') && as_toml.replace(", ", ",") == as_json
}

/// The values of a key, each with its index in an array of tables.
fn values<'a>(root: &'a Value, key: &str) -> Vec<(usize, &'a Value)> {
    let (parent, name) = key.split_once('.').map_or((Some(root), key), |(table, name)| (root.get(table), name));
    let tables: &[Value] = match parent {
        Some(Value::Array(tables)) => tables,
        Some(table) => std::slice::from_ref(table),
        None => &[],
    };
    tables.iter().enumerate().filter_map(|(index, table)| Some((index, table.get(name)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::load::parse;
    use super::super::tests::GOOD;

    #[test]
    fn each_value_has_its_source() {
        let loaded = parse(GOOD, &[("DUOLOG_NODES_0_HOST".to_owned(), "localhost".to_owned())]).unwrap();
        let settings = loaded.config.effective(&loaded.environment).unwrap();
        let limit_bytes = loaded.config.memory_plan().limit_bytes.to_string();
        for (key, value, source) in [
            ("cluster_name", "c", "file"),
            ("nodes[0].host", "localhost", "DUOLOG_NODES_0_HOST"),
            ("logging.slow_request_ms", "500", "default"),
            ("memory.limit_bytes", limit_bytes.as_str(), "default"),
        ] {
            let setting = settings.iter().find(|setting| setting.key == key).expect(key);
            assert_eq!((setting.value.as_str(), setting.source.as_str()), (value, source));
        }
    }
}

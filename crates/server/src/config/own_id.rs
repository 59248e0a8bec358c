//! The default of `node_id`. It lets all nodes share one config, as the pods of a StatefulSet must.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// This machine's host name, or an empty string if it is unknown.
pub(super) fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// The id of the only entry in `[[nodes]]` whose host is `host_name`, with or without a domain.
///
/// # Errors
/// No entry matches, or several do.
pub(super) fn find<'a>(root: &DeTable<'a>, host_name: &str) -> Result<Spanned<DeValue<'a>>, String> {
    let nodes = root.get("nodes").and_then(|nodes| nodes.get_ref().as_array());
    let nodes = nodes.into_iter().flat_map(|nodes| nodes.iter()).filter_map(|node| node.get_ref().as_table());
    let mut ids = Vec::new();
    for node in nodes {
        let host = node.get("host").and_then(|host| host.get_ref().as_str());
        if host.is_some_and(|host| is_same_host(host, host_name)) {
            ids.extend(node.get("id").cloned());
        }
    }
    match ids.as_slice() {
        [id] => Ok(id.clone()),
        _ => Err(format!(
            "missing field `node_id`: set it, or give exactly one entry of [[nodes]] this machine's host name {host_name:?}"
        )),
    }
}

fn is_same_host(host: &str, host_name: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let host_name = host_name.to_ascii_lowercase();
    host == host_name || host.starts_with(&format!("{host_name}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_host_must_match() {
        let text = "nodes = [{ id = 7, host = 'b-1.east' }, { id = 8, host = 'b-10' }, { id = 2, host = 'b-2.east' }, \
                    { id = 3, host = 'b-2.west' }]";
        let root = DeTable::parse(text).unwrap();
        let id = |host_name: &str| find(root.get_ref(), host_name).ok().map(|id| &text[id.span()]);
        assert_eq!((id("b-1"), id("B-10"), id("b-2.west")), (Some("7"), Some("8"), Some("3")));
        assert_eq!((id("b-2"), id("b"), id("b-1.west"), id("")), (None, None, None, None));
    }
}

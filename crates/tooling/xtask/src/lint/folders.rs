//! The layering inside a crate: each file or folder imports only those before it in [`ORDER`].

use std::collections::BTreeSet;

use super::imports::Modules;

/// A crate or a folder of its `src`, and its modules from the lowest to the highest.
const ORDER: &[(&str, &str)] = &[
    (
        "broker",
        "error monitoring quota message config clock replica log_start bucket tiering metadata controller partition send group transaction deferred delivery mirror services operations node api",
    ),
    ("raft", "types transport storage group maintenance lifecycle"),
    ("cluster", "options replica_list control admin backup node testing"),
    (
        "kafka",
        "config protocol metrics fetch_sessions throttle request_context server_state response_limits authorization handler api server",
    ),
    ("rocketmq", "proto config metrics common grpc remoting front_ends testing"),
    (
        "rocketmq/remoting",
        "protocol convert connection clients server_state request access quotas routing members api server",
    ),
    ("server", "config node commands"),
];

pub fn check(modules: &Modules) -> Vec<String> {
    let mut problems = BTreeSet::new();
    for (scope, order) in ORDER {
        let mut scope: Vec<&str> = scope.split('/').collect();
        let directory = format!("crates/{}", scope[0]);
        scope[0] = &directory;
        let layer = |name: &str| order.split(' ').position(|module| module == name);
        for (path, module) in &modules.0 {
            let Some([own, ..]) = path.strip_prefix(&scope[..]) else { continue };
            let file = module.file.display();
            let Some(own_layer) = layer(own) else {
                problems.insert(format!("{file}: module {own} has no layer: add it to lint/folders.rs"));
                continue;
            };
            for name in module.imports.iter().filter_map(|import| import.strip_prefix(&scope[..])?.first()) {
                if layer(name).is_none_or(|layer| layer > own_layer) {
                    problems.insert(format!("{file}: {own} must not import {name}, which is not a lower layer"));
                }
            }
        }
    }
    problems.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lint::sources::Source;

    #[test]
    fn only_lower_layers_may_be_imported() {
        for (file, text, expected) in [
            ("replica/read.rs", "use crate::error::X;\nuse crate::{clock, replica::{delivery, y}};", 0),
            ("replica/read.rs", "use crate::delivery::X;", 1),
            ("replica/read.rs", "use crate::{\n    error,\n    node::{a, b},\n    delivery,\n};", 2),
            ("replica/read.rs", "fn f() { crate::node::start(); }", 1),
            ("replica/read.rs", "use crate::Broker;", 1),
            ("replica/read.rs", "/// See [`crate::delivery`].\n\nuse super::delivery;", 0),
            ("replica/mod.rs", "//! Text.\n\n\nuse super::delivery;", 1),
            ("new.rs", "", 1),
            ("lib.rs", "use crate::node;", 0),
        ] {
            let source = Source { path: format!("crates/broker/src/{file}").into(), text: text.into() };
            assert_eq!(check(&Modules::parse(&[source])).len(), expected, "{file}: {text}");
        }
    }

    #[test]
    fn a_folder_may_have_layers() {
        for (text, expected) in
            [("\nuse super::request;", 0), ("\nuse super::api;", 1), ("use crate::remoting::api;", 1)]
        {
            let source = Source { path: "crates/rocketmq/src/remoting/routing.rs".into(), text: text.into() };
            assert_eq!(check(&Modules::parse(&[source])).len(), expected, "{text}");
        }
    }
}

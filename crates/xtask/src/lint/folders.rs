//! The layering inside a crate: each file or folder imports only those before it in [`ORDER`].

use std::collections::BTreeSet;

use super::sources::Source;

/// A crate or a folder of its `src`, and its modules from the lowest to the highest.
const ORDER: &[(&str, &str)] = &[
    (
        "broker",
        "error prometheus activity quota api filter config clock replica metadata controller partition group transaction deferred pop locks node",
    ),
    ("replication", "util model transport storage raft maintenance cluster admin node testing"),
    (
        "kafka",
        "config protocol metrics fetch_sessions throttle request_context response_budget server_state response_limits authorization handler api server",
    ),
    ("rocketmq", "proto config metrics common grpc remoting testing"),
    (
        "rocketmq/remoting",
        "protocol convert connection clients resets server_state request access quotas routing members api server consumers",
    ),
    ("server", "config diagnostics http node commands"),
];

pub fn check(sources: &[Source]) -> Vec<String> {
    sources.iter().flat_map(problems).collect()
}

fn problems(source: &Source) -> Vec<String> {
    ORDER.iter().flat_map(|(scope, order)| problems_in(scope, order, source)).collect()
}

fn problems_in(scope: &str, order: &str, Source { path, text }: &Source) -> Vec<String> {
    let (directory, root) = match scope.split_once('/') {
        Some((name, folder)) => (format!("crates/{name}/src/{folder}/"), format!("crate::{folder}::")),
        None => (format!("crates/{scope}/src/"), "crate::".to_owned()),
    };
    let path = path.to_string_lossy();
    let file = path.trim_end_matches(".rs").strip_prefix(&directory);
    let parts: Vec<&str> = file.into_iter().flat_map(|file| file.split('/')).collect();
    let [own, below @ ..] = &parts[..] else { return Vec::new() };
    if matches!(*own, "lib" | "main" | "mod") {
        return Vec::new();
    }
    if !order.split(' ').any(|module| module == *own) {
        return vec![format!("{path}: module {own} has no layer: add it to lint/folders.rs")];
    }
    let allowed: Vec<&str> = order.split(' ').take_while(|module| module != own).chain([*own]).collect();
    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n");
    let mut imports = modules_after(&root, &code);
    // In the root file of a module, `super` is the scope.
    if matches!(below, [] | ["mod"]) {
        imports.extend(modules_after("\nuse super::", &code));
    }
    let forbidden = imports.into_iter().filter(|module| !allowed.contains(module));
    forbidden.map(|module| format!("{path}: {own} must not import {module}, which is not a lower layer")).collect()
}

/// The first path segments after each `prefix`: `a` of `a::b`, and `a` and `c` of `{a::{b, d}, c}`.
fn modules_after<'a>(prefix: &str, code: &'a str) -> BTreeSet<&'a str> {
    let word = |text: &'a str| text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next();
    let mut modules = BTreeSet::new();
    for rest in code.split(prefix).skip(1) {
        modules.extend(word(rest));
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => modules.extend(word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    modules.remove("");
    modules
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lower_layers_may_be_imported() {
        for (file, text, expected) in [
            ("replica/read.rs", "use crate::api::X;\nuse crate::{clock, replica::{pop, y}};", 0),
            ("replica/read.rs", "use crate::pop::X;", 1),
            ("replica/read.rs", "use crate::{\n    api,\n    node::{a, b},\n    pop,\n};", 2),
            ("replica/read.rs", "fn f() { crate::node::start(); }", 1),
            ("replica/read.rs", "use crate::Broker;", 1),
            ("replica/read.rs", "/// See [`crate::pop`].\n\nuse super::pop;", 0),
            ("replica/mod.rs", "//! Text.\n\n\nuse super::pop;", 1),
            ("new.rs", "", 1),
            ("lib.rs", "use crate::node;", 0),
        ] {
            let source = Source { path: format!("crates/broker/src/{file}").into(), text: text.into() };
            assert_eq!(problems(&source).len(), expected, "{file}: {text}");
        }
    }

    #[test]
    fn a_folder_may_have_layers() {
        for (text, expected) in
            [("\nuse super::request;", 0), ("\nuse super::api;", 1), ("use crate::remoting::api;", 1)]
        {
            let source = Source { path: "crates/rocketmq/src/remoting/routing.rs".into(), text: text.into() };
            assert_eq!(problems(&source).len(), expected, "{text}");
        }
    }
}

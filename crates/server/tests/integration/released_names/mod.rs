//! This build has the commands, flags, config keys, routes, metrics and chart values of every release
//! (`docs/reference/compatibility.md`).

mod list;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::common::duolog;
use crate::metrics;

fn output(arguments: &[&str]) -> String {
    String::from_utf8(duolog(arguments).stdout).unwrap()
}

#[test]
fn commands_and_flags() {
    fn collect(command: &clap::Command, path: &str, names: &mut BTreeSet<String>) {
        names.insert(path.to_owned());
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            let long = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
            let short = argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());
            names
                .extend(long.map(|flag| format!("{path} --{flag}")).chain(short.map(|flag| format!("{path} -{flag}"))));
            names.extend(argument.get_env().map(|variable| variable.display().to_string()));
        }
        for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
            for name in child.get_all_aliases().chain([child.get_name()]) {
                collect(child, &format!("{path} {name}"), names);
            }
        }
    }
    let mut names = BTreeSet::new();
    collect(&duolog::command(), "duolog", &mut names);
    list::assert_kept("commands", &names);
}

/// `config doc` prints the schema that a node loads, and the keys that it accepts for topics and groups.
#[test]
fn config_keys() {
    let page = output(&["config", "doc"]);
    let (node, rest) = page.split_once("## Topic configs").unwrap();
    let (topic, group) = rest.split_once("## Group configs").unwrap();
    // A key of a node has its variable in the second column.
    for (kind, table, columns) in [("node-keys", node, 2), ("topic-configs", topic, 1), ("group-configs", group, 1)] {
        let rows = table.lines().filter(|line| line.starts_with("| `"));
        let names = rows.flat_map(|row| row.split('`').skip(1).step_by(2).take(columns));
        list::assert_kept(kind, &names.map(str::to_owned).collect());
    }
}

/// The router and the OpenAPI document are built from the same handlers.
#[test]
fn routes_and_query_parameters() {
    let document: Value = serde_json::from_str(&output(&["openapi"])).unwrap();
    let mut names = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let queries = parameters.filter(|parameter| parameter["in"] == "query");
            names.extend(queries.map(|parameter| format!("{route}?{}", parameter["name"].as_str().unwrap())));
            names.insert(route);
        }
    }
    list::assert_kept("routes", &names);
}

#[test]
fn served_metrics() {
    list::assert_kept("metrics", &metrics::served());
}

/// Helm rejects a value that the schema lacks.
#[test]
fn chart_values() {
    fn collect(schema: &Value, prefix: &str, names: &mut BTreeSet<String>) {
        for (name, value) in schema.get("items").unwrap_or(schema)["properties"].as_object().into_iter().flatten() {
            names.insert(format!("{prefix}{name}"));
            collect(value, &format!("{prefix}{name}."), names);
        }
    }
    let schema = serde_json::from_str(include_str!("../../../../../deploy/helm/duolog/values.schema.json")).unwrap();
    let mut names = BTreeSet::new();
    collect(&schema, "", &mut names);
    list::assert_kept("chart-values", &names);
}

#[test]
fn only_an_upgrade_step_releases_a_name() {
    let changelog = "## 2\n\n`duolog bench` is gone.\n\n### Upgrade steps\n\nRun `duolog verify`. `duolog topic` is\n  gone.\n\
                     #### Scripts\n| `--yes` is gone | Omit it |\n`GET /a` is gone. `tls` is gone.\n\
                     ## 1\n`duolog ready` is gone.";
    let announced = ["duolog topic", "duolog topic list -b", "duolog user delete --yes", "GET /a?limit", "tls.ca_path"];
    let others = ["duolog bench", "duolog verify", "duolog topics", "duolog user delete", "GET /a/b", "duolog ready"];
    assert_eq!(list::unannounced(announced.into_iter().chain(others), changelog), others);
}

//! The rule that no folder is part of an import cycle among its siblings, at any depth of any crate.
//!
//! The files of one folder may import each other, and the items that their parent module defines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use super::imports::Modules;

/// For each child of one module, the siblings that it imports, each with one importing file.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a Path>>;

pub fn check(modules: &Modules) -> Vec<String> {
    let mut problems = Vec::new();
    for (parent, graph) in graphs(modules) {
        for &folder in graph.keys().filter(|&&child| modules.is_folder(&[parent, &[child]].concat())) {
            let Some(cycle) = shortest_cycle(&graph, folder) else { continue };
            let describe = |pair: &[&str]| format!("{} imports {}", graph[pair[0]][pair[1]].display(), pair[1]);
            let imports: Vec<String> = cycle.windows(2).map(describe).collect();
            problems.push(format!("folder {folder} is in an import cycle: {}", imports.join(", ")));
        }
    }
    problems
}

fn graphs<'a>(modules: &'a Modules) -> BTreeMap<&'a [&'a str], Graph<'a>> {
    let mut graphs = BTreeMap::<_, Graph>::new();
    for (path, module) in &modules.0 {
        for depth in 1..path.len() {
            let (parent, own) = (&path[..depth], path[depth]);
            let children = module.imports.iter().filter_map(|import| modules.child(parent, import));
            let siblings = children.filter(|&child| child != own).map(|child| (child, module.file));
            graphs.entry(parent).or_default().entry(own).or_default().extend(siblings);
        }
    }
    graphs
}

fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut visited = BTreeSet::new();
    let mut routes = VecDeque::from([vec![start]]);
    while let Some(route) = routes.pop_front() {
        for &next in graph[route.last()?].keys().filter(|&&next| visited.insert(next)) {
            let route = [&route[..], &[next]].concat();
            if next == start {
                return Some(route);
            }
            routes.push_back(route);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lint::sources::Source;

    #[test]
    fn only_a_cycle_through_a_folder_is_reported() {
        for (text, expected) in [
            ("use super::folder::X;", 1),
            ("use crate::{\n    a::{b as c, *},\n    top::{self, folder},\n};", 1),
            ("fn f() { crate::top::folder::g(); }", 1),
            ("use super::ReExported;", 1),
            ("use super::importer;", 1),
            ("mod tests {\n    use super::super::folder;\n}", 1),
            ("mod tests {\n    use super::folder;\n}", 0),
            ("use super::{Defined, peer};", 0),
            ("/// See [`super::folder`].\nstruct S;", 0),
            ("fn f() { assert!(super::folder::g()); }", 1),
        ] {
            let sources = [
                ("mod", "pub use folder::ReExported;\npub struct Defined;"),
                ("folder/mod", ""),
                ("folder/inner", "use crate::top::file;"),
                ("importer", "use super::folder;"),
                ("peer", "use super::file;"),
                ("file", text),
            ]
            .map(|(file, text)| Source { path: format!("crates/x/src/top/{file}.rs").into(), text: text.into() });
            assert_eq!(check(&Modules::parse(&sources)).len(), expected, "{text}");
        }
    }
}

//! The imports among the modules of a crate, read from formatted source text. Names that a glob imports are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::sources::Source;

/// The directory of a crate, followed by the segments of a path in it.
pub type ItemPath<'a> = Vec<&'a str>;

pub struct Module<'a> {
    pub file: &'a Path,
    /// The paths after `use`, and all other paths that start with `crate` or `super`.
    pub imports: BTreeSet<ItemPath<'a>>,
}

/// The modules that have a file below a `src`.
pub struct Modules<'a>(pub BTreeMap<ItemPath<'a>, Module<'a>>);

impl<'a> Modules<'a> {
    pub fn parse(sources: &'a [Source]) -> Self {
        let mut modules = BTreeMap::new();
        for Source { path: file, text } in sources {
            let Some(path) = module_path(file) else { continue };
            let imports = imports(&path, text);
            modules.entry(path).or_insert(Module { file, imports: BTreeSet::new() }).imports.extend(imports);
        }
        Self(modules)
    }

    pub fn is_folder(&self, path: &[&str]) -> bool {
        self.0.keys().any(|other| other.len() > path.len() && other.starts_with(path))
    }

    /// The child module of `parent` that `import` names, directly or through a re-export of `parent`.
    pub fn child(&self, parent: &[&'a str], import: &[&'a str]) -> Option<&'a str> {
        let direct = |path: &[&'a str]| {
            let name = *path.strip_prefix(parent)?.first()?;
            self.0.contains_key(&path[..=parent.len()]).then_some(name)
        };
        let name = import.strip_prefix(parent)?.first();
        let re_exports = self.0.get(parent).into_iter().flat_map(|module| &module.imports);
        direct(import).or_else(|| re_exports.filter(|path| path.last() == name).find_map(|path| direct(path)))
    }
}

fn module_path(file: &Path) -> Option<ItemPath<'_>> {
    let (directory, file) = file.to_str()?.strip_suffix(".rs")?.split_once("/src/")?;
    let segments = file.split('/').filter(|segment| !matches!(*segment, "lib" | "main" | "mod"));
    Some([directory].into_iter().chain(segments).collect())
}

fn imports<'a>(module: &[&'a str], text: &'a str) -> Vec<ItemPath<'a>> {
    let mut scope = module.to_vec();
    let mut paths = Vec::new();
    let mut rest = text;
    for line in text.split_inclusive('\n') {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [first, ..] if first.starts_with("//") => {}
            [.., "mod", name, "{"] => scope.push(name),
            ["}"] if line.starts_with('}') => scope.truncate(module.len()),
            _ => {
                for start in path_starts(line) {
                    expand(scope.clone(), &rest[start..], &mut paths);
                }
            }
        }
        rest = &rest[line.len()..];
    }
    paths
}

fn path_starts(line: &str) -> Vec<usize> {
    if let Some((visibility, tree)) = line.split_once("use ")
        && (visibility.is_empty() || visibility.starts_with("pub"))
    {
        return vec![line.len() - tree.len()];
    }
    let starts = line.match_indices("crate::").chain(line.match_indices("super::")).map(|(start, _)| start);
    starts.filter(|&start| !line[..start].ends_with("::")).collect()
}

/// Adds each path of the tree at the start of `text`, such as `a::{b, c::d}`, and returns the text after the tree.
fn expand<'a>(mut path: ItemPath<'a>, text: &'a str, paths: &mut Vec<ItemPath<'a>>) -> &'a str {
    let mut text = text.trim_start();
    if text.starts_with('{') {
        while let Some(branch) = text.strip_prefix(['{', ',']) {
            text = expand(path.clone(), branch, paths).trim_start_matches(|c| c != ',' && c != '}');
        }
        return text.strip_prefix('}').unwrap_or(text);
    }
    let rest = text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    match &text[..text.len() - rest.len()] {
        "crate" => path.truncate(1),
        "super" => path.truncate(path.len().saturating_sub(1)),
        "self" | "" => {}
        segment => path.push(segment),
    }
    if let Some(rest) = rest.strip_prefix("::") {
        return expand(path, rest, paths);
    }
    paths.push(path);
    rest
}

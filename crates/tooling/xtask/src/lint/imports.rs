//! The imports among the modules of a crate. Names that a glob imports are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use syn::UseTree;
use syn::visit_mut::{self, VisitMut};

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
    /// # Panics
    /// A file has a syntax error. The check of the format reports that first.
    pub fn parse(sources: &'a [Source]) -> Self {
        let mut modules = BTreeMap::new();
        for Source { path: file, text } in sources {
            let Some(path) = module_path(file) else { continue };
            let mut syntax = syn::parse_file(text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            let mut collector = Collector { scope: path.clone(), imports: Vec::new() };
            collector.visit_file_mut(&mut syntax);
            modules.entry(path).or_insert(Module { file, imports: BTreeSet::new() }).imports.extend(collector.imports);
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

/// Collects the imports of a file. It changes nothing, but the derive macros already compile syn's mutable visitor.
struct Collector<'a> {
    /// The module of the visited item.
    scope: ItemPath<'a>,
    imports: Vec<ItemPath<'a>>,
}

impl<'a> Collector<'a> {
    fn add_tree(&mut self, prefix: ItemPath<'a>, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.add_tree(join(prefix, path.ident.to_string()), &path.tree),
            UseTree::Name(name) => self.imports.push(join(prefix, name.ident.to_string())),
            UseTree::Rename(rename) => self.imports.push(join(prefix, rename.ident.to_string())),
            UseTree::Glob(_) => self.imports.push(prefix),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(prefix.clone(), tree)),
        }
    }

    fn add_path(&mut self, segments: Vec<String>) {
        if segments.len() > 1 && matches!(segments[0].as_str(), "crate" | "super") {
            self.imports.push(segments.into_iter().fold(self.scope.clone(), join));
        }
    }

    /// syn does not parse the arguments of macros and attributes.
    fn add_tokens(&mut self, tokens: &str) {
        for word in tokens.replace(" :: ", "::").split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':') {
            self.add_path(word.split_terminator("::").map(str::to_owned).collect());
        }
    }
}

impl VisitMut for Collector<'_> {
    fn visit_item_mod_mut(&mut self, item: &mut syn::ItemMod) {
        self.scope = join(self.scope.clone(), item.ident.to_string());
        visit_mut::visit_item_mod_mut(self, item);
        self.scope.pop();
    }

    fn visit_item_use_mut(&mut self, item: &mut syn::ItemUse) {
        self.add_tree(self.scope.clone(), &item.tree);
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        self.add_path(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit_mut::visit_path_mut(self, path);
    }

    fn visit_macro_mut(&mut self, call: &mut syn::Macro) {
        self.add_tokens(&call.tokens.to_string());
        visit_mut::visit_macro_mut(self, call);
    }

    fn visit_meta_list_mut(&mut self, list: &mut syn::MetaList) {
        self.add_tokens(&list.tokens.to_string());
    }
}

fn join(mut path: ItemPath<'_>, segment: String) -> ItemPath<'_> {
    match segment.as_str() {
        "crate" => path.truncate(1),
        "super" => path.truncate(path.len().saturating_sub(1)),
        "self" => {}
        // The lint needs the names until it ends.
        _ => path.push(segment.leak()),
    }
    path
}

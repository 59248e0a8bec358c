//! `site`: the documentation as a searchable site, built by mdBook. lychee checks its links.
//!
//! The site has the layout of the repository, so the same links work in both. Its table of contents is [`INDEX`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::build::{self, tools};

const FRONT_PAGE: &str = "README.md";
const INDEX: &str = "docs/README.md";

/// The text of each Markdown file, by its path in the repository.
pub type Pages = BTreeMap<PathBuf, String>;

/// Builds the site, and prints the path of its front page.
pub fn run() -> Result<()> {
    let (mdbook, lychee) = (tools::program("mdbook", "0.5.2")?, tools::program("lychee", "0.23.0")?);
    let dir = build::target_dir().join("site");
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    stage(&read_pages()?, &dir.join("src"))?;
    fs::copy(build::root().join("docs/book.toml"), dir.join("book.toml"))?;
    build::run(Command::new(mdbook).arg("build").arg(&dir))?;

    let book = dir.join("book");
    let mut check = Command::new(lychee);
    // A link to a directory is broken on a web server, unless the directory has an index.
    check.args(["--offline", "--include-fragments", "--index-files=index.html", "--no-progress", "--root-dir"]);
    let status = check.arg(&book).arg("**/*.html").current_dir(&book).status().context("cannot run lychee")?;
    ensure!(status.success(), "the links above are broken: each must name a file, or a heading of a page");
    println!("{}", book.join("index.html").display());
    Ok(())
}

pub fn read_pages() -> Result<Pages> {
    let mut pages = Pages::new();
    for path in build::files()?.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        let text = fs::read_to_string(build::root().join(&path));
        pages.insert(path.clone(), text.with_context(|| format!("cannot read {}", path.display()))?);
    }
    Ok(pages)
}

/// Writes mdBook's sources: the pages, the files that they link to, and the table of contents.
fn stage(pages: &Pages, to: &Path) -> Result<()> {
    let root = build::root();
    let linked = pages.iter().flat_map(|(page, text)| links(page, text));
    for file in pages.keys().cloned().chain(linked).filter(|file| file.is_relative() && root.join(file).is_file()) {
        let copy = to.join(&file);
        fs::create_dir_all(copy.parent().expect("the copy is below a directory"))?;
        fs::copy(root.join(&file), copy).with_context(|| format!("cannot copy {}", file.display()))?;
    }
    Ok(fs::write(to.join("SUMMARY.md"), summary(pages)?)?)
}

/// Each heading of the index is a part, and each link a chapter. A README also lists the pages below its directory.
fn summary(pages: &Pages) -> Result<String> {
    let mut unlisted = pages.clone();
    let mut list = |page: &Path, indent: &str| {
        let text = unlisted.remove(page)?;
        let title = text.lines().find_map(|line| line.strip_prefix("# ")).or(page.to_str())?;
        Some(format!("{indent}- [{title}]({})\n", page.display()))
    };
    let mut summary = String::from("# Summary\n\n");
    summary.extend([FRONT_PAGE, INDEX].iter().filter_map(|page| list(Path::new(page), "")));
    for line in pages.get(Path::new(INDEX)).with_context(|| format!("{INDEX} is missing"))?.lines() {
        summary.extend(line.strip_prefix("## ").map(|heading| format!("\n# {heading}\n\n")));
        for page in links(Path::new(INDEX), line) {
            let Some(chapter) = list(&page, "") else { continue };
            summary += &chapter;
            if let Some(dir) = page.parent().filter(|_| page.ends_with("README.md")) {
                summary.extend(pages.keys().filter(|path| path.starts_with(dir)).filter_map(|path| list(path, "  ")));
            }
        }
    }
    let missing: Vec<_> = unlisted.keys().map(|page| page.to_string_lossy()).collect();
    ensure!(missing.is_empty(), "the table of contents lacks {}: add a link to {INDEX}", missing.join(", "));
    Ok(summary)
}

/// The targets of the inline links in a text of `page`, as paths in the repository. They need not exist.
fn links(page: &Path, text: &str) -> impl Iterator<Item = PathBuf> {
    text.split("](").skip(1).filter_map(move |rest| {
        let mut path = page.parent()?.to_path_buf();
        for component in Path::new(rest.split([')', '#']).next()?).components() {
            match component {
                Component::ParentDir => path = path.parent()?.to_path_buf(),
                other => path.push(other),
            }
        }
        Some(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_must_reach_every_page() {
        let pages = [
            (INDEX, "# Docs\n## Part\n- [a](a.md#top), [again](a.md), [b](../b/README.md), [file](c.json)"),
            ("docs/a.md", "# A"),
            ("b/README.md", "# B"),
            ("b/c.md", "# C"),
        ];
        let mut pages = Pages::from(pages.map(|(path, text)| (path.into(), text.into())));
        assert_eq!(
            summary(&pages).unwrap(),
            "# Summary\n\n- [Docs](docs/README.md)\n\n# Part\n\n- [A](docs/a.md)\n- [B](b/README.md)\n  - [C](b/c.md)\n"
        );
        pages.insert("docs/new.md".into(), "# New".into());
        assert!(summary(&pages).unwrap_err().to_string().contains("lacks docs/new.md"));
    }
}

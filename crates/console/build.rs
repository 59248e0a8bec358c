//! Builds the console for a binary that contains it, and tells `src/lib.rs` where the built files are.
//!
//! `cargo install` runs neither `cargo xtask` nor `.cargo/config.toml`. So this script needs only Node.js and npm, and
//! writes only to `OUT_DIR`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

/// What `npm run build` reads in `web`.
const SOURCES: [&str; 5] = [".npmrc", "build.mjs", "package.json", "package-lock.json", "src"];
/// Each `npm run lint` rewrites these types, which the build does not read.
const GENERATED: &str = "schema.d.ts";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("set by cargo"));
    // An optimized binary never reads files at run time, whatever its features.
    let is_embedded = cfg!(feature = "embed") || env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let folder = if is_embedded { out_dir.join("dist") } else { "dist".into() };
    if is_embedded && let Err(error) = bundle(&out_dir.join("web")) {
        println!("cargo::error=cannot build the web console: {error}");
        println!("cargo::error=it needs Node.js 26 or newer and npm on the PATH, and access to the npm registry");
    }
    fs::write(
        out_dir.join("dist.rs"),
        format!("#[derive(rust_embed::RustEmbed)]\n#[folder = {folder:?}]\nstruct Dist;\n"),
    )
}

/// Builds a copy of the sources in `work_dir`. The result is the folder `dist` beside it.
fn bundle(work_dir: &Path) -> io::Result<()> {
    if work_dir.exists() {
        fs::remove_dir_all(work_dir)?;
    }
    fs::create_dir(work_dir)?;
    for name in SOURCES {
        copy(&Path::new("web").join(name), &work_dir.join(name))?;
    }
    npm(work_dir, &["ci", "--omit=dev", "--engine-strict"])?;
    npm(work_dir, &["run", "build"])?;
    fs::remove_dir_all(work_dir)
}

/// Copies a file or a folder. A change of a copied file runs this script again.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
    } else if !from.ends_with(GENERATED) {
        println!("cargo::rerun-if-changed={}", from.display());
        fs::copy(from, to)?;
    }
    Ok(())
}

/// The error has npm's output on one line, because cargo shows only the first line of a message.
fn npm(dir: &Path, arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("npm").args(arguments).current_dir(dir).stdin(Stdio::null()).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run npm: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let cause = String::from_utf8_lossy(&output.stderr).replace("npm error", "");
    let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(io::Error::other(format!("`npm {}` failed: {cause}", arguments.join(" "))))
}

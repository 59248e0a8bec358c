//! The RocksDB library of all profiles: conda-forge's, or else one that is compiled here.
//!
//! The result is `.cargo/rocksdb.toml`, which `.cargo/config.toml` includes. So plain cargo commands link the same library.

mod compile;

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

use crate::build::{self, tools};

/// Points cargo at a library of exactly the version that the `rocksdb` crate binds.
///
/// `ROCKSDB_COMPILE` and `ROCKSDB_LIB_DIR` are the crate's own variables and take precedence.
pub fn configure() -> Result<()> {
    unset_inherited_library_dir();
    let is_chosen = ["ROCKSDB_COMPILE", "ROCKSDB_LIB_DIR"].iter().any(|name| env::var_os(name).is_some());
    let library_dir = if is_chosen { None } else { Some(library_dir()?) };
    let (file, text) = (config_file(), library_dir.as_deref().map(cargo_config).unwrap_or_default());
    if fs::read_to_string(&file).unwrap_or_default() != text {
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

fn config_file() -> PathBuf {
    build::root().join(".cargo/rocksdb.toml")
}

/// Unsets a `ROCKSDB_LIB_DIR` that cargo passed on from an earlier run's file. The user did not set it, and it may be
/// stale.
fn unset_inherited_library_dir() {
    let written = fs::read_to_string(config_file()).unwrap_or_default();
    if env::var("ROCKSDB_LIB_DIR").is_ok_and(|dir| written.contains(&format!("ROCKSDB_LIB_DIR = {dir:?}"))) {
        // SAFETY: every command prepares the build before it starts a thread.
        unsafe {
            env::remove_var("ROCKSDB_LIB_DIR");
            env::remove_var("ROCKSDB_STATIC");
        }
    }
}

/// Where conda-forge's package is, if it was downloaded.
fn download_dir() -> Result<PathBuf> {
    Ok(build::cache_dir()?.join(format!("rocksdb-{}", version()?)))
}

fn version() -> Result<String> {
    let lock_file = fs::read_to_string(build::root().join("Cargo.lock")).context("cannot read Cargo.lock")?;
    Ok(bound_version(&lock_file).context("Cargo.lock has no version of librocksdb-sys")?.to_owned())
}

fn library_dir() -> Result<PathBuf> {
    let version = version()?;
    let cache = build::cache_dir()?;
    let _lock = lock(&cache).with_context(|| format!("cannot write to {}", cache.display()))?;
    let (prefix, compiled) = (download_dir()?, cache.join(format!("rocksdb-{version}-compiled")));
    let is_compiled = compiled.join(compile::LIBRARY).exists();
    if !is_compiled && tools::download("rocksdb", &version, &prefix)? {
        return Ok(prefix.join("lib"));
    }
    if !is_compiled {
        eprintln!("compiling RocksDB {version} once, into {}. With micromamba, it is a download.", compiled.display());
        compile::run(&compiled, &tools::cxx().context("there is no C++ compiler")?)?;
    }
    Ok(compiled)
}

/// Compiles the library for another target, once. Returns its directory.
pub fn cross_compile(target: &str, compiler: &str) -> Result<PathBuf> {
    let dir = build::cache_dir()?.join(format!("rocksdb-{}-{target}", version()?));
    let _lock = lock(&dir).with_context(|| format!("cannot write to {}", dir.display()))?;
    if !dir.join(compile::LIBRARY).exists() {
        compile::run(&dir, compiler)?;
    }
    Ok(dir)
}

/// Excludes other checkouts, which share the cache, until the file is dropped.
fn lock(cache: &Path) -> Result<fs::File> {
    fs::create_dir_all(cache)?;
    let file = fs::File::create(cache.join("rocksdb.lock"))?;
    if file.try_lock().is_err() {
        eprintln!("waiting for another command that prepares RocksDB");
        file.lock()?;
    }
    Ok(file)
}

/// librocksdb-sys carries the version of RocksDB as build metadata: `0.19.0+11.8.1`.
fn bound_version(lock_file: &str) -> Option<&str> {
    let version_line = lock_file.split_once("name = \"librocksdb-sys\"\n")?.1.lines().next()?;
    version_line.split_once('+')?.1.strip_suffix('"')
}

fn cargo_config(library_dir: &Path) -> String {
    let linkage = if library_dir.join("librocksdb.so").exists() { "" } else { "ROCKSDB_STATIC = \"1\"\n" };
    format!("# Written by `cargo xtask`.\n[env]\nROCKSDB_LIB_DIR = {library_dir:?}\n{linkage}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_comes_from_the_lock_file() {
        let lock_file =
            "name = \"a\"\nversion = \"1.0.0+2\"\n\nname = \"librocksdb-sys\"\nversion = \"0.19.0+11.8.1\"\n";
        assert_eq!(bound_version(lock_file), Some("11.8.1"));
        assert_eq!(bound_version("name = \"librocksdb-sys\"\nversion = \"0.19.0\"\n"), None);
    }
}

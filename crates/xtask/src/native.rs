//! Native build dependencies: a C++ compiler and libclang (RocksDB), make (librdkafka, for chaos tests only), and
//! Node.js (the console).

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::rocksdb;

struct Dependency {
    what: &'static str,
    apt_package: &'static str,
    is_installed: fn() -> bool,
}

const DEPENDENCIES: [Dependency; 3] = [
    Dependency {
        what: "a C++ compiler",
        apt_package: "g++",
        is_installed: || env::var_os("CXX").is_some() || ["c++", "g++", "clang++"].iter().any(|name| is_on_path(name)),
    },
    Dependency { what: "libclang", apt_package: "libclang-dev", is_installed: has_libclang },
    Dependency { what: "make", apt_package: "make", is_installed: || is_on_path("make") },
];

/// Prepares the machine for a build.
pub fn ensure() -> Result<()> {
    install_tools(&DEPENDENCIES)?;
    rocksdb::configure()
}

/// Prepares the machine for a build and for packaging it.
pub fn ensure_for_dist() -> Result<()> {
    install_tools(&[Dependency {
        what: "patchelf",
        apt_package: "patchelf",
        is_installed: || is_on_path("patchelf"),
    }])?;
    ensure()
}

/// Prepares the machine for a build of the console.
pub fn ensure_node() -> Result<()> {
    install_tools(&[
        Dependency { what: "Node.js 18 or newer", apt_package: "nodejs", is_installed: || is_on_path("node") },
        Dependency { what: "npm", apt_package: "npm", is_installed: || is_on_path("npm") },
    ])
}

/// Prepares the machine for the browser tests, and returns the browser's path.
pub fn ensure_browser() -> Result<PathBuf> {
    install_tools(&[Dependency {
        what: "Chromium (or set CHROMIUM to its path)",
        apt_package: "chromium-headless-shell",
        is_installed: || find_browser().is_some(),
    }])?;
    find_browser().context("Chromium is not on the PATH: set CHROMIUM to its path")
}

fn find_browser() -> Option<PathBuf> {
    let names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];
    env::var_os("CHROMIUM").map(PathBuf::from).or_else(|| names.into_iter().find_map(find_on_path))
}

/// Installs missing tools if permitted. Otherwise the error contains the install command.
fn install_tools(tools: &[Dependency]) -> Result<()> {
    let missing: Vec<&Dependency> = tools.iter().filter(|tool| !(tool.is_installed)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let what: Vec<&str> = missing.iter().map(|tool| tool.what).collect();
    let packages: Vec<&str> = missing.iter().map(|tool| tool.apt_package).collect();
    let command = format!("apt-get update && apt-get install --yes --no-install-recommends {}", packages.join(" "));
    if !is_on_path("apt-get") {
        bail!("missing: {}. Install it with your package manager (on Debian or Ubuntu: {command})", what.join(", "));
    }
    if !rustix::process::geteuid().is_root() {
        bail!("missing: {}. Run: sudo sh -c '{command}'", what.join(", "));
    }
    eprintln!("installing {}: {command}", what.join(", "));
    let status = Command::new("sh")
        .args(["-c", &command])
        .env("DEBIAN_FRONTEND", "noninteractive")
        .stdin(Stdio::null())
        .status()?;
    ensure!(status.success(), "`{command}` failed ({status})");
    Ok(())
}

pub fn is_on_path(program: &str) -> bool {
    find_on_path(program).is_some()
}

fn find_on_path(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Approximates bindgen's search for libclang.
fn has_libclang() -> bool {
    if let Some(dir) = env::var_os("LIBCLANG_PATH") {
        return Path::new(&dir).exists();
    }
    let mut dirs = vec!["/usr/lib".into(), "/usr/lib64".into(), "/usr/local/lib".into()];
    for entry in fs::read_dir("/usr/lib").into_iter().flatten().flatten() {
        // llvm-14/lib, x86_64-linux-gnu
        dirs.push(entry.path());
        dirs.push(entry.path().join("lib"));
    }
    dirs.iter().any(|dir| {
        let files = fs::read_dir(dir).into_iter().flatten().flatten();
        files.map(|file| file.file_name()).any(|name| {
            let name = name.to_string_lossy();
            name.starts_with("libclang.so")
                || name.starts_with("libclang-") && name.contains(".so") && !name.contains("cpp")
        })
    })
}

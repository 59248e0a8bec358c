//! The system packages that the builds need, and their installation.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use crate::build::toolchains;

/// Each distribution and its install command. xtask runs only the first.
const INSTALLERS: [(&str, &str); 3] =
    [("Debian, Ubuntu", "apt-get install"), ("Fedora", "dnf install"), ("Arch", "pacman -S --needed")];

pub struct Tool {
    name: &'static str,
    /// In the order of [`INSTALLERS`].
    packages: [&'static str; 3],
    is_installed: fn() -> bool,
}

/// RocksDB needs C++ and libclang, and librdkafka needs make and OpenSSL.
pub const BUILD: [Tool; 5] = [
    Tool { name: "a C++ compiler", packages: ["g++", "gcc-c++", "gcc"], is_installed: || cxx().is_some() },
    Tool { name: "libclang", packages: ["libclang-dev", "clang-devel", "clang"], is_installed: has_libclang },
    Tool { name: "make", packages: ["make"; 3], is_installed: || is_on_path("make") },
    Tool {
        name: "pkg-config",
        packages: ["pkg-config", "pkgconf-pkg-config", "pkgconf"],
        is_installed: || is_on_path("pkg-config"),
    },
    Tool { name: "OpenSSL's headers", packages: ["libssl-dev", "openssl-devel", "openssl"], is_installed: has_openssl },
];
/// Some distributions package it apart from Node.js.
pub const NPM: Tool = Tool { name: "npm", packages: ["npm"; 3], is_installed: || is_on_path("npm") };
pub const PATCHELF: Tool =
    Tool { name: "patchelf", packages: ["patchelf"; 3], is_installed: || is_on_path("patchelf") };
/// The check of arm64 expects Debian's layout of the target's libraries.
pub const ARM64: [Tool; 2] = [
    Tool {
        name: "a C++ compiler for arm64",
        packages: ["g++-aarch64-linux-gnu", "gcc-c++-aarch64-linux-gnu", "aarch64-linux-gnu-gcc"],
        is_installed: || is_on_path("aarch64-linux-gnu-g++"),
    },
    Tool { name: "qemu-user", packages: ["qemu-user"; 3], is_installed: || is_on_path("qemu-aarch64") },
];

/// What the conformance tests need on the PATH, by the name of the program. Go downloads the version of `go.mod` itself.
const PROGRAMS: [Tool; 6] = [
    Tool { name: "curl", packages: ["curl"; 3], is_installed: || is_on_path("curl") },
    Tool { name: "go", packages: ["golang-go", "golang", "go"], is_installed: || is_on_path("go") },
    Tool { name: "jq", packages: ["jq"; 3], is_installed: || is_on_path("jq") },
    Tool { name: "kcat", packages: ["kcat"; 3], is_installed: || is_on_path("kcat") },
    Tool { name: "openssl", packages: ["openssl"; 3], is_installed: || is_on_path("openssl") },
    NPM,
];

/// The program of the conda-forge package `name` in this version, or else the one on the PATH.
pub fn program(name: &str, version: &str) -> Result<PathBuf> {
    let prefix = super::cache_dir()?.join(format!("{name}-{version}"));
    if download(name, version, &prefix)? {
        return Ok(prefix.join("bin").join(name));
    }
    find_on_path(name)
        .with_context(|| format!("{name} is missing: install version {version}, or micromamba, which downloads it"))
}

pub fn shellcheck() -> Result<PathBuf> {
    program("shellcheck", "0.11.0")
}

/// Compiles the program of a crate into the cache, once and without optimization. `options` are those of `cargo install`.
pub fn compile(name: &str, version: &str, options: &[&str]) -> Result<PathBuf> {
    let prefix = super::cache_dir()?.join(format!("{name}-{version}-compiled"));
    let program = prefix.join("bin").join(name);
    if !program.exists() {
        eprintln!("compiling {name} {version} into {}", prefix.display());
        let mut command = super::cargo_command(&["install", name, "--version", version, "--locked", "--debug"]);
        command.args(["--config=profile.dev.debug=false", "--config=profile.dev.debug-assertions=false"]);
        super::output(command.env_remove("CARGO_TARGET_DIR").args(options).arg("--root").arg(&prefix))?;
    }
    Ok(program)
}

/// Installs a package of conda-forge into `prefix`, if micromamba is installed. Returns whether the package is there.
pub fn download(package: &str, version: &str, prefix: &Path) -> Result<bool> {
    let mut command = installer("conda-forge.sh");
    if !is_on_path("micromamba") {
        // The caller has another way, or names the remedy itself.
        command.stderr(Stdio::null());
    }
    Ok(command.arg(prefix).arg(format!("{package}={version}")).status().context("cannot run conda-forge.sh")?.success())
}

/// A script of `crates/tooling/install`, which the test suites in other languages use too.
fn installer(name: &str) -> Command {
    Command::new(super::root().join("crates/tooling/install").join(name))
}

/// Installs the missing tools with apt-get: on a terminal after a confirmation, and otherwise only as root.
///
/// # Errors
/// A tool is still missing. The error has the install commands.
pub fn ensure(tools: &[Tool]) -> Result<()> {
    let missing = || tools.iter().filter(|tool| !(tool.is_installed)()).collect::<Vec<_>>();
    if missing().is_empty() {
        return Ok(());
    }
    if is_on_path("apt-get") {
        install(&missing())?;
    }
    ensure!(missing().is_empty(), "{}", instructions(&missing()));
    Ok(())
}

/// Like [`ensure`], for programs of the conformance tests. It ignores those that it cannot install, such as micromamba.
pub fn ensure_programs(names: &[&str]) -> Result<()> {
    // First, because a downloaded Node.js includes npm.
    toolchains::ensure_programs(names)?;
    let tools: Vec<Tool> = PROGRAMS.into_iter().filter(|tool| names.contains(&tool.name)).collect();
    ensure(&tools)
}

fn install(tools: &[&Tool]) -> Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    let (sudo, packages) = (if is_root { "" } else { "sudo " }, packages(tools, 0));
    let may_install = if io::stdin().is_terminal() {
        let question = format!("Missing: {}. Run `{sudo}apt-get install {packages}`?", names(tools));
        (is_root || is_on_path("sudo")) && confirm(&question)?
    } else {
        is_root
    };
    if may_install {
        eprintln!("installing {packages}");
        // The caller reports the packages that are still missing.
        installer("apt.sh").args(packages.split(' ')).status().context("cannot run apt.sh")?;
    }
    Ok(())
}

fn confirm(question: &str) -> Result<bool> {
    eprint!("{question} [y/N] ");
    let mut response = String::new();
    io::stdin().read_line(&mut response).context("cannot read the confirmation")?;
    Ok(matches!(response.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn instructions(tools: &[&Tool]) -> String {
    let commands = INSTALLERS.iter().enumerate().map(|(index, (distribution, command))| {
        format!("\n  {distribution:<15} sudo {command} {}", packages(tools, index))
    });
    format!("missing: {}. Install the packages, then repeat the command:{}", names(tools), commands.collect::<String>())
}

fn names(tools: &[&Tool]) -> String {
    tools.iter().map(|tool| tool.name).collect::<Vec<_>>().join(", ")
}

fn packages(tools: &[&Tool], installer_index: usize) -> String {
    tools.iter().map(|tool| tool.packages[installer_index]).collect::<Vec<_>>().join(" ")
}

/// Prepares the machine for the browser tests, and returns the browser's path.
pub fn ensure_browser() -> Result<PathBuf> {
    ensure(&[Tool {
        name: "Chromium (or set CHROMIUM to its path)",
        packages: ["chromium-headless-shell", "chromium", "chromium"],
        is_installed: || find_browser().is_some(),
    }])?;
    find_browser().context("Chromium is not on the PATH: set CHROMIUM to its path")
}

fn find_browser() -> Option<PathBuf> {
    let names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];
    env::var_os("CHROMIUM").map(PathBuf::from).or_else(|| names.into_iter().find_map(find_on_path))
}

/// The command of the C++ compiler.
pub fn cxx() -> Option<String> {
    env::var("CXX").ok().or_else(|| ["c++", "g++", "clang++"].into_iter().find(|name| is_on_path(name)).map(Into::into))
}

pub fn is_on_path(program: &str) -> bool {
    find_on_path(program).is_some()
}

pub fn find_on_path(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file())
}

fn has_openssl() -> bool {
    env::var_os("OPENSSL_DIR").is_some()
        || Command::new("pkg-config").args(["--exists", "openssl"]).status().is_ok_and(|status| status.success())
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn apt_is_repeated_while_it_is_locked() {
        // The first attempt of each command finds a lock. The second installation fails for another reason.
        const APT_GET: &str = "echo \"$1\" >> calls\n\
            [ $(grep -c \"$1\" calls) = 2 ] || { echo 'E: Could not get lock /lock' >&2; exit 100; }\n\
            [ $1 = update ] || { echo 'E: Unable to locate package' >&2; exit 100; }";
        let dir = env::temp_dir().join(format!("duolog-apt-{}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        for (program, script) in [("apt-get", APT_GET), ("sudo", "exec \"$@\"")] {
            fs::write(dir.join(program), format!("#!/bin/sh\n{script}")).unwrap();
            fs::set_permissions(dir.join(program), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let path = format!("{}:{}", dir.display(), env::var("PATH").unwrap());
        let output = installer("apt.sh").arg("g++").env("PATH", path).current_dir(&dir).output().unwrap();
        let calls = fs::read_to_string(dir.join("calls")).unwrap();
        fs::remove_dir_all(dir).unwrap();

        assert_eq!(calls, "update\nupdate\ninstall\ninstall\n");
        let waiting = "waiting for apt's lock: Could not get lock /lock\n";
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("{waiting}{waiting}E: Unable to locate package\n"));
        assert_eq!(output.status.code(), Some(100));
    }

    #[test]
    fn instructions_name_the_packages_of_each_distribution() {
        let text = instructions(&[&BUILD[0], &BUILD[1]]);
        for command in
            ["apt-get install g++ libclang-dev", "dnf install gcc-c++ clang-devel", "pacman -S --needed gcc clang"]
        {
            assert!(text.contains(command), "{text}");
        }
    }
}

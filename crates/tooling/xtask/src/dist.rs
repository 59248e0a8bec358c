//! `dist`: the release archive. It has the layout of `/usr/local`, and needs only glibc.
//!
//! The programs are built with the `dist` profile, and the server is [`guided`] by a training. Their other libraries, such as that of C++, are copied to
//! `lib/PROGRAM`, where a relative run path finds them. The server thus never loads the chaos runner's OpenSSL.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::build::{self, Profile, guided, output, tools};

const PROGRAMS: [&str; 2] = [build::SERVER, build::CHAOS_RUNNER];
const CARGO_ABOUT_VERSION: &str = "0.9.3";
const DOC_DIR: &str = "share/doc/duolog";
/// The libraries of glibc, which must match the system's loader.
const GLIBC: [&str; 7] = ["libc", "libdl", "libm", "libpthread", "libresolv", "librt", "libutil"];
/// A file of the repository, and its directory in the archive.
const FILES: [(&str, &str); 4] = [
    ("LICENSE", DOC_DIR),
    ("crates/console/dist/assets/licences.txt", "share/doc/duolog/licences/console"),
    ("deploy/node.toml", DOC_DIR),
    ("deploy/duolog.service", "lib/systemd/system"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/duolog"),
    ("zsh", "share/zsh/site-functions/_duolog"),
    ("fish", "share/fish/vendor_completions.d/duolog.fish"),
];

#[derive(Args)]
#[group(skip)]
pub struct Options {
    /// A directory with `duolog` and `duolog-chaos` of this checkout. Default: build them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Use this PGO profile, such as the `duolog.profdata` of an archive of this checkout. Default: run the training.
    #[arg(long, value_name = "FILE", conflicts_with = "programs")]
    profdata: Option<PathBuf>,
}

/// Writes the archive and its checksum to `dist/`. Prints and returns the archive's path.
pub fn archive(options: &Options) -> Result<PathBuf> {
    tools::ensure(&[tools::PATCHELF])?;
    let name = format!("duolog-{}-linux-{}", env!("CARGO_PKG_VERSION"), env::consts::ARCH);
    let dist = build::root().join("dist");
    let (prefix, archive) = (dist.join(&name), format!("{name}.tar.gz"));
    let programs = match &options.programs {
        Some(dir) => {
            // It writes the console's licences.
            build::console::bundle()?;
            PROGRAMS.map(|program| dir.join(program))
        }
        None => [guided::server(options.profdata.as_deref())?, build::binary(build::CHAOS_RUNNER, Profile::Dist)?],
    };
    // Only now, because the given profile may be in there.
    if prefix.exists() {
        fs::remove_dir_all(&prefix).with_context(|| format!("cannot remove {}", prefix.display()))?;
    }
    if options.programs.is_none() {
        copy_into(&guided::profdata(), &prefix.join(DOC_DIR))?;
    }
    for program in programs {
        add_program(&program, &prefix)?;
    }
    add_crate_licences(&prefix.join(DOC_DIR).join("licences"))?;
    for program in PROGRAMS {
        verify(&prefix.join("bin").join(program), &prefix)?;
    }
    for (file, dir) in FILES {
        copy_into(&build::root().join(file), &prefix.join(dir))?;
    }
    for (shell, file) in COMPLETIONS {
        let script = output(tool(prefix.join("bin").join(build::SERVER)).args(["completion", shell]))?;
        let file = prefix.join(file);
        fs::create_dir_all(file.parent().expect("the file is below the prefix"))?;
        fs::write(&file, script).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let normalized = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];
    output(tool("tar").current_dir(&dist).args(normalized).arg("-czf").arg(&archive).arg(&name))?;
    let checksum = output(tool("sha256sum").current_dir(&dist).arg(&archive))?;
    fs::write(dist.join(format!("{archive}.sha256")), checksum)?;
    println!("{}", dist.join(&archive).display());
    Ok(dist.join(archive))
}

/// Copies a program and its libraries, stripped.
fn add_program(program: &Path, prefix: &Path) -> Result<()> {
    let library_dir = Path::new("lib").join(program.file_name().context("a program has no file name")?);
    relocate(&copy_into(program, &prefix.join("bin"))?, &format!("$ORIGIN/../{}", library_dir.display()))?;
    for library in libraries(program)? {
        relocate(&copy_into(&library, &prefix.join(&library_dir))?, "$ORIGIN")?;
        add_licences(&library, &prefix.join(DOC_DIR).join("licences"))?;
    }
    Ok(())
}

fn relocate(file: &Path, run_path: &str) -> Result<()> {
    // In this order, because strip can corrupt a file that patchelf has rearranged.
    output(tool("strip").arg("--strip-unneeded").arg(file))?;
    output(tool("patchelf").args(["--set-rpath", run_path]).arg(file)).map(drop)
}

/// Writes the licences of the workspace's dependencies, which include those of both programs.
fn add_crate_licences(to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    // With all sources at hand, cargo-about needs no network.
    build::cargo(&["fetch", "--locked"])?;
    let mut command = tool(cargo_about()?);
    command.current_dir(build::root()).args(["generate", "--frozen", "--fail", "--workspace", "--all-features"]);
    command.args(["--config", "deploy/licences/about.toml", "deploy/licences/about.hbs", "--output-file"]);
    output(command.arg(to.join("crates.txt"))).map(drop)
}

fn cargo_about() -> Result<PathBuf> {
    // Only the comparison of texts is worth optimizing.
    let options = [
        "--features=cli",
        "--config=profile.dev.package.spdx.opt-level=2",
        "--config=profile.dev.package.regex-automata.opt-level=1",
    ];
    tools::compile("cargo-about", CARGO_ABOUT_VERSION, &options)
}

/// Copies the licences of a library that micromamba has installed.
fn add_licences(library: &Path, to: &Path) -> Result<()> {
    let Some(installed) = library.ancestors().nth(2) else { return Ok(()) };
    let file = library.strip_prefix(installed)?.to_str();
    for entry in fs::read_dir(installed.join("conda-meta")).into_iter().flatten() {
        let Ok(package) = serde_json::from_slice::<serde_json::Value>(&fs::read(entry?.path())?) else { continue };
        if !package["files"].as_array().is_some_and(|files| files.iter().any(|known| known.as_str() == file)) {
            continue;
        }
        let name = package["name"].as_str().unwrap_or_default();
        let extracted = Path::new(package["extracted_package_dir"].as_str().unwrap_or_default());
        // GCC's libraries install their licence. That of the others stays in micromamba's cache.
        let dirs = [extracted.join("info/licenses"), extracted.join("share/licenses")];
        let from = dirs.iter().find(|dir| dir.is_dir());
        let from = from.with_context(|| {
            format!("the licence of {name} is not in micromamba's cache: delete {} and retry", installed.display())
        })?;
        fs::create_dir_all(to)?;
        output(tool("cp").arg("-RLT").arg(from).arg(to.join(name)))?;
    }
    Ok(())
}

/// Checks that a program runs, and loads nothing but glibc from outside the prefix.
fn verify(program: &Path, prefix: &Path) -> Result<()> {
    let prefix = prefix.canonicalize()?;
    for library in libraries(program)? {
        let is_inside = library.canonicalize()?.starts_with(&prefix);
        ensure!(is_inside, "{} loads {}, which is not in the archive", program.display(), library.display());
    }
    output(tool(program).arg("--help")).map(drop)
}

/// The libraries that a program loads, other than glibc's.
fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let listing = output(tool("ldd").arg(program))?;
    parse_ldd(&listing).with_context(|| format!("cannot list the libraries of {}", program.display()))
}

fn parse_ldd(listing: &str) -> Result<Vec<PathBuf>> {
    let mut libraries = Vec::new();
    for (name, rest) in listing.lines().filter_map(|line| line.trim().split_once(" => ")) {
        let (path, _address) = rest.rsplit_once(" (").with_context(|| format!("{name}: {rest}"))?;
        let is_glibc = name.contains("ld-linux") || name.split('.').next().is_some_and(|stem| GLIBC.contains(&stem));
        if !is_glibc {
            libraries.push(PathBuf::from(path));
        }
    }
    Ok(libraries)
}

/// Copies a file, or the target of a link, and returns the copy's path.
fn copy_into(file: &Path, dir: &Path) -> Result<PathBuf> {
    let copy = dir.join(file.file_name().with_context(|| format!("{} has no file name", file.display()))?);
    fs::create_dir_all(dir)?;
    fs::copy(file, &copy).with_context(|| format!("cannot copy {} to {}", file.display(), dir.display()))?;
    Ok(copy)
}

/// A command without the library path that `cargo run` sets, which would hide a missing library.
fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_remove("LD_LIBRARY_PATH");
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_libraries_but_glibc_are_bundled() {
        let listing = "\tlinux-vdso.so.1 (0x1)\n\tlibrocksdb.so.11 => /a (b)/librocksdb.so.11 (0x2)\n\
                       \tlibc.so.6 => /lib/libc.so.6 (0x3)\n\tlibcrypto.so.3 => /lib/libcrypto.so.3 (0x4)\n\
                       \t/lib64/ld-linux-x86-64.so.2 => /usr/lib64/ld-linux-x86-64.so.2 (0x5)\n";
        assert_eq!(parse_ldd(listing).unwrap(), ["/a (b)/librocksdb.so.11", "/lib/libcrypto.so.3"].map(PathBuf::from));
        assert_eq!(parse_ldd("\tlibz.so.1 => not found\n").unwrap_err().to_string(), "libz.so.1: not found");
    }
}

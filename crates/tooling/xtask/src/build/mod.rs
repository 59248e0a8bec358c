//! The builds, and what they need on the machine.
//!
//! See "Why" in `docs/internals/build-times.md`.

mod archive;
pub mod console;
pub mod disk;
pub mod guided;
pub mod metadata;
pub mod rocksdb;
pub mod times;
pub mod toolchains;
pub mod tools;

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use clap::Args;

pub const SERVER: &str = "duolog";
/// The program behind `duolog chaos`.
pub const CHAOS_RUNNER: &str = "duolog-chaos";
/// The package whose selection gives all quick builds the same features.
pub const FEATURES_PACKAGE: &str = "duolog-features";
/// The selection of a release. Other packages would enable the feature `test-util`.
pub const RELEASE_PACKAGES: [&str; 2] = ["--package=duolog-server", "--package=duolog-chaos"];
/// Every quick build passes this. It leaves out the cloud back ends of the bucket, and the embedded console.
pub const LEAN: &str = "--no-default-features";

/// The quick build with light optimization, for many seeds and the power cuts' control. A separate profile would compile the
/// macros and build scripts again. The console's macro needs the same assertions as its library.
pub const OPTIMIZED: [&str; 3] = [
    "--config=profile.dev.opt-level=1",
    "--config=profile.dev.debug-assertions=false",
    "--config=profile.dev.package.duolog-console.debug-assertions=true",
];

/// The checkout that `cargo xtask` runs in. The binary may have been built in another one.
pub fn root() -> PathBuf {
    let manifest = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&manifest).ancestors().nth(3).expect("xtask is in crates/tooling/xtask of the repository").to_path_buf()
}

/// `$CARGO_TARGET_DIR`, else `target` in the checkout.
pub fn target_dir() -> PathBuf {
    root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The files of the checkout that git does not ignore, relative to [`root`]. A tree without a repository works too.
pub fn files() -> Result<Vec<PathBuf>> {
    let mut git = Command::new("git");
    if !root().join(".git").exists() {
        let empty = target_dir().join("empty.git");
        run(Command::new("git").args(["init", "--quiet", "--bare"]).arg(&empty))?;
        git.arg("--git-dir").arg(empty).arg("--work-tree=.");
    }
    let listing =
        output(git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root()))?;
    Ok(listing.split_terminator('\0').map(PathBuf::from).filter(|file| root().join(file).is_file()).collect())
}

/// `duolog` in the user's cache directory.
pub fn cache_dir() -> Result<PathBuf> {
    user_dir("XDG_CACHE_HOME", ".cache")
}

/// `duolog` in a directory of the XDG base directory specification.
pub fn user_dir(variable: &str, below_home: &str) -> Result<PathBuf> {
    let dir = env::var_os(variable).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dir = dir.or_else(|| Some(env::home_dir()?.join(below_home)));
    Ok(dir.with_context(|| format!("neither {variable} nor HOME is set"))?.join("duolog"))
}

/// Replaces xtask with the program, which then receives its signals. Returns only on failure.
pub fn exec(command: &mut Command) -> Result<()> {
    Err(command.exec()).with_context(|| format!("cannot run {}", command.get_program().display()))
}

/// Runs a command and shows its output. Any exit status but 0 is an error.
pub fn run(command: &mut Command) -> Result<()> {
    finish(command).map(drop)
}

/// Like [`run`], but returns the standard output.
pub fn output(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(finish(command.stdin(Stdio::null()).stdout(Stdio::piped()))?)?)
}

fn finish(command: &mut Command) -> Result<Vec<u8>> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let shown = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
    let output = command.spawn().and_then(Child::wait_with_output).with_context(|| format!("cannot run `{shown}`"))?;
    ensure!(output.status.success(), "`{shown}` failed ({})", output.status);
    Ok(output.stdout)
}

/// Prepares the machine for a build.
pub fn prepare() -> Result<()> {
    tools::ensure(&tools::BUILD)?;
    rocksdb::configure()
}

/// Runs cargo in the repository and shows its output.
pub fn cargo(arguments: &[&str]) -> Result<()> {
    run(&mut cargo_command(arguments))
}

/// Runs cargo in the repository and returns its standard output.
pub fn cargo_output(arguments: &[&str]) -> Result<String> {
    output(&mut cargo_command(arguments))
}

pub fn cargo_command(arguments: &[&str]) -> Command {
    let mut command = build_command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments);
    command
}

/// The command of cargo, or of a program that runs it, in the repository.
pub fn build_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = command(program);
    command.current_dir(root()).env("CARGO_TARGET_DIR", target_dir());
    if env::var_os("MALLOC_CONF").is_none() {
        // With huge pages in its allocator (jemalloc), rustc needs about 7 % less CPU.
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    command
}

/// A command without the variables that `cargo run` sets for xtask. They would rerun build scripts.
fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// The cargo profile of a build.
#[derive(Clone, Copy)]
pub enum Profile {
    /// Cargo's `dev`: optimized only in a few inner loops. `up` and `test` share it.
    Quick,
    Release,
    /// `Release` with thin link-time optimization. See also [`guided`].
    Dist,
}

impl Profile {
    /// The directory of the binaries.
    pub fn dir(self) -> PathBuf {
        target_dir().join(match self {
            Self::Quick => "debug",
            Self::Release => "release",
            Self::Dist => "dist",
        })
    }
}

#[derive(Args)]
pub struct ProfileArgs {
    /// Use the optimized build, which is the one to measure. It takes longer to compile.
    #[arg(long)]
    pub release: bool,
}

impl ProfileArgs {
    pub fn profile(&self) -> Profile {
        if self.release { Profile::Release } else { Profile::Quick }
    }
}

/// Prepares the machine, builds a binary of the workspace and returns its path.
pub fn binary(name: &str, profile: Profile) -> Result<PathBuf> {
    prepare()?;
    if name == SERVER {
        console::bundle()?;
    }
    compile(name, profile)
}

/// The absolute path of `prebuilt`, or else the result of [`binary`].
pub fn prebuilt_or_binary(prebuilt: Option<&Path>, name: &str, profile: Profile) -> Result<PathBuf> {
    match prebuilt {
        Some(path) => Ok(std::path::absolute(path)?),
        None => binary(name, profile),
    }
}

/// The last step of [`binary`].
pub fn compile(name: &str, profile: Profile) -> Result<PathBuf> {
    run(&mut compile_command(name, profile))?;
    Ok(profile.dir().join(name))
}

fn compile_command(name: &str, profile: Profile) -> Command {
    let (profile_name, packages): (_, &[&str]) = match profile {
        Profile::Quick => ("dev", &["--workspace", LEAN]),
        Profile::Release => ("release", &RELEASE_PACKAGES),
        Profile::Dist => ("dist", &RELEASE_PACKAGES),
    };
    cargo_command(&[&["build", "--profile", profile_name, "--bin", name], packages].concat())
}

/// Builds the fuzz targets and returns their directory.
///
/// Cargo stores artifacts built through a wrapper separately and applies the wrapper to workspace crates only. The
/// dependencies are shared with the tests.
pub fn fuzz_targets() -> Result<PathBuf> {
    prepare()?;
    let mut command = cargo_command(&["build", "--workspace", LEAN, "--features", "duolog-fuzz/libfuzzer"]);
    command.env("RUSTC_WORKSPACE_WRAPPER", root().join("crates/testing/fuzz/instrument.sh"));
    command.args(["--bin", "fuzz_frame", "--bin", "fuzz_login", "--bin", "fuzz_remoting"]);
    command.args(["--bin", "fuzz_batch", "--bin", "fuzz_recovery"]);
    run(&mut command)?;
    Ok(Profile::Quick.dir())
}

/// Runs `job` for each item, in order, on `threads` threads. Returns the errors.
pub fn in_parallel<T: Sync>(items: &[T], threads: usize, job: impl Fn(&T) -> Result<()> + Sync) -> Vec<anyhow::Error> {
    let queue = Mutex::new(items.iter());
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let work = || std::iter::from_fn(next).filter_map(|item| job(item).err()).collect::<Vec<_>>();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a job does not panic")).collect()
    })
}

//! `arm64`: cross-compiles the quick build, and runs the tests of the stored formats and three nodes under qemu-user.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::test;
use crate::build::{self, Profile, console, rocksdb, tools};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const C_COMPILER: &str = "aarch64-linux-gnu-gcc";
const CXX_COMPILER: &str = "aarch64-linux-gnu-g++";
/// The crates that encode what a node stores. Their tests include checksums, codecs and direct writes.
const FORMAT_PACKAGES: [&str; 6] =
    ["duolog-types", "duolog-checksum", "duolog-record", "duolog-commit-log", "duolog-state", "duolog-state-store"];
/// The golden logs, directories and backups were written on x86-64. The omitted tests take minutes under emulation.
const TESTS: &str =
    "test(/^golden::/) or not (package(duolog-server) or binary_id(duolog-state::integration) or test(/^kill::/))";
/// Emulated nodes of the quick build take only a light Kafka load.
const CHAOS: &str = "--load=emulated --duration=60s --faults=kill --rate=40 --mode=sync-sync \
    --no-messages --no-transactions --no-share-group --no-check-back --no-bucket";
const RAFT_TIMEOUTS: [(&str, &str); 3] = [
    ("DUOLOG_RAFT_HEARTBEAT_INTERVAL_MS", "500"),
    ("DUOLOG_RAFT_ELECTION_TIMEOUT_MIN_MS", "3000"),
    ("DUOLOG_RAFT_ELECTION_TIMEOUT_MAX_MS", "4000"),
];

pub fn run() -> Result<()> {
    tools::ensure(&tools::ARM64)?;
    build::run(Command::new("rustup").args(["target", "add", TARGET]))?;
    let runner = build::binary(build::CHAOS_RUNNER, Profile::Quick)?;
    console::bundle()?;
    let rocksdb = rocksdb::cross_compile(TARGET, CXX_COMPILER)?;

    let mut tests = emulating(test::nextest()?);
    cross_compiling(&mut tests, &rocksdb).args(["nextest", "run", "--tests", "--target", TARGET, "--filterset", TESTS]);
    tests.args(["--package=duolog-server", build::LEAN]);
    build::run(tests.args(FORMAT_PACKAGES.map(|name| format!("--package={name}"))))?;

    // The server's tests have built it.
    let server = build::target_dir().join(TARGET).join("debug").join(build::SERVER);
    build::run(emulating(runner).envs(RAFT_TIMEOUTS).arg("--binary").arg(server).args(CHAOS.split_whitespace()))
}

/// The command of a program whose children may be arm64 programs.
fn emulating(program: impl AsRef<OsStr>) -> Command {
    let mut command = build::build_command(build::root().join("chaos-tests/arm64/emulate.sh"));
    command.arg(program);
    command
}

fn cross_compiling<'a>(command: &'a mut Command, rocksdb: &Path) -> &'a mut Command {
    let suffix = TARGET.replace('-', "_");
    command
        .env(format!("CARGO_TARGET_{}_LINKER", suffix.to_uppercase()), C_COMPILER)
        .env(format!("CC_{suffix}"), C_COMPILER)
        .env(format!("CXX_{suffix}"), CXX_COMPILER)
        .env("BINDGEN_EXTRA_CLANG_ARGS", "-I/usr/aarch64-linux-gnu/include")
        .env("ROCKSDB_LIB_DIR", rocksdb)
        .env("ROCKSDB_STATIC", "1")
}

//! Compiles RocksDB from the sources in `librocksdb-sys`, once for all profiles and checkouts.
//!
//! The crate's own build parses the same headers for each of 350 files, repeats for each profile, and starts over after an
//! interruption. This is a unity build: each unit includes many files. Finished units survive an interruption.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};

use crate::build::{self, metadata};

pub const LIBRARY: &str = "librocksdb.a";
const FILES_PER_UNIT: usize = 30;
/// A compiler uses up to 2 GiB of memory for a unit.
const JOBS_MAX: usize = 4;
/// The definitions are those of the crate's build on Linux.
const FLAGS: &str = "-std=c++20 -O1 -w -pipe -fPIC -fvisibility=hidden -ffunction-sections -fdata-sections -include cstdint \
    -DNDEBUG -DLZ4 -DOS_LINUX -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX \
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT";

/// Writes [`LIBRARY`] to `dir`. The file appears only when it is complete. `compiler` may have arguments, as in `ccache g++`.
pub fn run(dir: &Path, compiler: &str) -> Result<()> {
    let metadata = metadata::load()?;
    let (sources, lz4) = (metadata.package_dir("librocksdb-sys")?, metadata.package_dir("lz4-sys")?);
    let includes = [sources.join("rocksdb"), sources.join("rocksdb/include"), lz4.join("liblz4/lib")];
    let list = sources.join("rocksdb_lib_sources.txt");
    let list = fs::read_to_string(&list).with_context(|| format!("cannot read {}", list.display()))?;
    // The crate has a generated copy of this file.
    let list = list.replace("util/build_version.cc", "../build_version.cc");
    let files: Vec<&str> = list.split_whitespace().collect();

    let work_dir = dir.join(format!("units-of-{FILES_PER_UNIT}"));
    fs::create_dir_all(&work_dir).with_context(|| format!("cannot create {}", work_dir.display()))?;
    let objects = (0..).map(|index| work_dir.join(format!("{index}.o")));
    let units: Vec<_> = objects.zip(files.chunks(FILES_PER_UNIT)).collect();
    let pending: Vec<_> = units.iter().filter(|(object, _)| !object.exists()).collect();
    let started = AtomicUsize::new(units.len() - pending.len());
    let jobs = env::var("CARGO_BUILD_JOBS").ok().and_then(|jobs| jobs.parse().ok());
    let jobs = jobs.unwrap_or(thread::available_parallelism()?.get().min(JOBS_MAX));
    let errors = build::in_parallel(&pending, jobs, |(object, files)| {
        eprintln!("compiling RocksDB: unit {} of {}", started.fetch_add(1, Ordering::Relaxed) + 1, units.len());
        compile(compiler, files, &includes, object)
    });
    errors.into_iter().try_for_each(Err)?;

    let archive = work_dir.join(LIBRARY);
    // An interrupted run may have left a part of it.
    let _ = fs::remove_file(&archive);
    let status = Command::new("ar").arg("crs").arg(&archive).args(units.iter().map(|(object, _)| object)).status();
    ensure!(status.context("cannot run ar")?.success(), "cannot write {}", archive.display());
    fs::rename(archive, dir.join(LIBRARY))?;
    Ok(fs::remove_dir_all(work_dir)?)
}

fn compile(compiler: &str, files: &[&str], includes: &[PathBuf], object: &Path) -> Result<()> {
    let (unit, partial) = (object.with_extension("cc"), object.with_extension("partial"));
    let text: String = files.iter().map(|file| format!("#include \"{file}\"\n")).collect();
    fs::write(&unit, text).with_context(|| format!("cannot write {}", unit.display()))?;
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {compiler} {FLAGS} $CXXFLAGS \"$@\""), "sh"]);
    for dir in includes {
        command.arg("-I").arg(dir);
    }
    let status = command.arg("-c").arg(&unit).arg("-o").arg(&partial).status()?;
    ensure!(
        status.success(),
        "{compiler} failed on {} ({status}). It must support C++20; if memory ran out, retry with CARGO_BUILD_JOBS=1",
        unit.display()
    );
    Ok(fs::rename(partial, object)?)
}

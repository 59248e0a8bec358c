//! Facts about the machine and the process, mostly from `/proc`.

use std::fs;
use std::path::Path;

use duolog_admin_api::Host;
use rustix::process::{Resource, getrlimit};

/// Reads the facts. It blocks on the file system of `data_dir`.
pub fn describe(data_dir: &Path) -> Host {
    let disk = rustix::fs::statvfs(data_dir).ok();
    Host {
        name: read("/proc/sys/kernel/hostname"),
        operating_system: field("/etc/os-release", "PRETTY_NAME=").map(|name| name.trim_matches('"').to_owned()),
        kernel: read("/proc/sys/kernel/osrelease"),
        architecture: std::env::consts::ARCH.to_owned(),
        cores: std::thread::available_parallelism().ok().map(|cores| cores.get() as u64),
        load_average: read("/proc/loadavg").map(|text| text.split(' ').take(3).collect::<Vec<_>>().join(" ")),
        memory_total_bytes: bytes("/proc/meminfo", "MemTotal:"),
        memory_available_bytes: bytes("/proc/meminfo", "MemAvailable:"),
        memory_limit_bytes: field("/proc/self/cgroup", "0::")
            .and_then(|group| read(&format!("/sys/fs/cgroup{group}/memory.max"))?.parse().ok()),
        resident_bytes: bytes("/proc/self/status", "VmRSS:"),
        open_files: fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
        open_files_max: getrlimit(Resource::Nofile).current,
        file_system: file_system(data_dir),
        disk_total_bytes: disk.as_ref().map(|disk| disk.f_blocks * disk.f_frsize),
        disk_free_bytes: disk.as_ref().map(|disk| disk.f_bavail * disk.f_frsize),
    }
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

/// The rest of the line that starts with `prefix`.
fn field(path: &str, prefix: &str) -> Option<String> {
    read(path)?.lines().find_map(|line| line.strip_prefix(prefix)).map(|rest| rest.trim().to_owned())
}

/// A field that the kernel gives in KiB.
fn bytes(path: &str, prefix: &str) -> Option<u64> {
    field(path, prefix)?.strip_suffix(" kB")?.parse::<u64>().ok().map(|kib| kib << 10)
}

/// The type and the options of the innermost mount that contains `path`.
fn file_system(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let mounts = read("/proc/self/mounts")?;
    let containing = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let point = fields.next()?.replace("\\040", " ");
        let kind = fields.next()?;
        let options = fields.next()?;
        path.starts_with(&point).then(|| (point.len(), format!("{kind} {options}")))
    });
    containing.max_by_key(|(length, _)| *length).map(|(_, description)| description)
}

//! The `process_*` metrics that Prometheus defines for all client libraries, from `/proc`.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use rustix::process::{Resource, getrlimit};

/// The unit of times in `/proc` (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;
/// Field numbers of proc_pid_stat(5).
const USER_TICKS: usize = 14;
const SYSTEM_TICKS: usize = 15;
const START_TICKS: usize = 22;

#[derive(Debug)]
pub(super) struct ProcessMetrics {
    /// Read once: the boot time moves with the clock, and a changed start time would look like a restart.
    start_time_seconds: Option<u64>,
}

impl ProcessMetrics {
    pub(super) fn new() -> Self {
        let times = named(&read("/proc/stat"), "btime").zip(numbered(&read("/proc/self/stat"), START_TICKS));
        Self { start_time_seconds: times.map(|(boot_seconds, ticks)| boot_seconds + ticks / TICKS_PER_SECOND) }
    }
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let stat = read("/proc/self/stat");
        let status = read("/proc/self/status");
        if let Some((user, system)) = numbered(&stat, USER_TICKS).zip(numbered(&stat, SYSTEM_TICKS)) {
            let seconds = (user + system) as f64 / TICKS_PER_SECOND as f64;
            let mut metric =
                encoder.encode_descriptor("process_cpu_seconds", "User and system CPU time.", None, Counter)?;
            metric.encode_counter::<NoLabelSet, f64, u64>(&seconds, None)?;
        }
        let bytes = |name: &str| named(&status, name).map(|kib| kib << 10);
        let open_files = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64);
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory.", bytes("VmRSS:")),
            ("process_virtual_memory_bytes", "Virtual memory.", bytes("VmSize:")),
            ("process_virtual_memory_max_bytes", "Limit of virtual memory.", getrlimit(Resource::As).current),
            ("process_open_fds", "Open file descriptors.", open_files),
            ("process_max_fds", "Limit of open file descriptors.", getrlimit(Resource::Nofile).current),
            ("process_threads", "Threads.", named(&status, "Threads:")),
            ("process_start_time_seconds", "Start time in seconds since 1970.", self.start_time_seconds),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, Gauge)?;
            if let Some(value) = value {
                metric.encode_gauge(&value)?;
            }
        }
        Ok(())
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The first number in the line that starts with `name`.
fn named(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Field 2 is the program's name in parentheses, which may contain spaces.
fn numbered(stat: &str, field: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_after_any_program_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 120 30 0 0 20 0 9 0 5000 8000000 400";
        assert_eq!(
            [USER_TICKS, SYSTEM_TICKS, START_TICKS].map(|field| numbered(stat, field)),
            [120, 30, 5_000].map(Some)
        );
    }
}

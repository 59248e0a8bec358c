//! Measurements of CPU time, memory and disk reads.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::figures::Figures;

/// Cumulative resource usage at one instant.
pub struct Sample {
    at: Instant,
    brokers: CpuTime,
    /// The running load program, if it is known.
    tool: CpuTime,
    exited_tools_cpu_s: f64,
    machine_cpu_s: f64,
    /// Without mapped files: some brokers map their logs.
    rss_anon_mib: f64,
    peak_rss_mib_per_node: f64,
    disk_read_mib: f64,
}

impl Sample {
    pub fn take(brokers: &[u32], tool: Option<u32>) -> Sample {
        Sample {
            at: Instant::now(),
            machine_cpu_s: machine_cpu_s(),
            exited_tools_cpu_s: children_cpu_s(),
            brokers: CpuTime::of(brokers),
            tool: CpuTime::of(tool.as_slice()),
            rss_anon_mib: brokers.iter().map(|pid| memory_mib(*pid, "RssAnon:")).sum(),
            peak_rss_mib_per_node: brokers.iter().map(|pid| memory_mib(*pid, "VmHWM:")).fold(0.0, f64::max),
            disk_read_mib: brokers.iter().map(|pid| proc_field(*pid, "io", "read_bytes:") / f64::from(1 << 20)).sum(),
        }
    }

    /// The brokers' CPU time without their JIT compilers, in percent of a core.
    pub fn broker_cpu_percent_since(&self, before: &Sample) -> f64 {
        self.percent_since(before, self.brokers.work_s() - before.brokers.work_s())
    }

    /// The CPU time of all JIT compilers, in percent of a core. It is near 0 in a warm JVM.
    pub fn jit_cpu_percent_since(&self, before: &Sample) -> f64 {
        self.percent_since(before, self.brokers.jit_s + self.tool.jit_s - before.brokers.jit_s - before.tool.jit_s)
    }

    /// Adds the resource usage to the figures of a load. The CPU time per record needs the figure `records`.
    pub fn add_use_since(&self, before: &Sample, figures: &mut Figures) {
        let tools_s = |sample: &Sample| sample.tool.work_s() + sample.exited_tools_cpu_s;
        // Near 0 on a quiet machine, except for the kernel's own threads and the driver's proxies.
        let other_s = |sample: &Sample| {
            sample.machine_cpu_s - sample.brokers.all_s - sample.tool.all_s - sample.exited_tools_cpu_s
        };
        if let Some(records) = figures.get("records") {
            let brokers_s = self.brokers.work_s() - before.brokers.work_s();
            figures.insert("broker_cpu_us_per_record", brokers_s * 1e6 / records);
            figures.insert("tool_cpu_us_per_record", (tools_s(self) - tools_s(before)) * 1e6 / records);
        }
        figures.insert("broker_cpu_percent", self.broker_cpu_percent_since(before));
        let busy_s = |sample: &Sample| sample.brokers.all_s + sample.tool.all_s + sample.exited_tools_cpu_s;
        figures.insert("busy_cores", self.percent_since(before, busy_s(self) - busy_s(before)) / 100.0);
        figures.insert("jit_cpu_percent", self.jit_cpu_percent_since(before));
        figures.insert("other_cpu_percent", self.percent_since(before, other_s(self) - other_s(before)).max(0.0));
        figures.insert("rss_anon_mib", self.rss_anon_mib);
        figures.insert("peak_rss_mib_per_node", self.peak_rss_mib_per_node);
        figures.insert("disk_read_mib", self.disk_read_mib - before.disk_read_mib);
    }

    fn percent_since(&self, before: &Sample, cpu_s: f64) -> f64 {
        100.0 * cpu_s / (self.at - before.at).as_secs_f64()
    }
}

/// The user and system time of some processes.
struct CpuTime {
    all_s: f64,
    /// The part that the JVM's compiler threads have used.
    jit_s: f64,
}

impl CpuTime {
    fn of(pids: &[u32]) -> CpuTime {
        let all_s = pids.iter().map(|pid| cpu_s(*pid)).sum();
        let is_compiler =
            |thread: &PathBuf| fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.contains(" CompilerThre"));
        let jit_ns = threads(pids).filter(is_compiler).filter_map(|thread| schedstat(&thread, 0));
        CpuTime { all_s, jit_s: jit_ns.fold(0.0, |sum, ns| sum + ns) / 1e9 }
    }

    fn work_s(&self) -> f64 {
        self.all_s - self.jit_s
    }
}

/// The CPU time of each thread in microseconds, by its directory in `/proc`.
pub struct ThreadTimes(BTreeMap<PathBuf, f64>);

impl ThreadTimes {
    pub fn take(pids: &[u32]) -> ThreadTimes {
        ThreadTimes(threads(pids).filter_map(|thread| schedstat(&thread, 0).map(|ns| (thread, ns / 1e3))).collect())
    }

    /// Returns the name of each thread, and the microseconds that it has used.
    pub fn since(&self, before: &ThreadTimes) -> Vec<(String, f64)> {
        let name = |thread: &Path| fs::read_to_string(thread.join("comm")).unwrap_or_default().trim().to_owned();
        self.0.iter().map(|(thread, us)| (name(thread), us - before.0.get(thread).unwrap_or(&0.0))).collect()
    }
}

/// The directories in `/proc` of the processes' threads.
pub fn threads(pids: &[u32]) -> impl Iterator<Item = PathBuf> {
    let tasks = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok());
    tasks.flatten().flatten().map(|entry| entry.path())
}

/// Reads a thread's nanoseconds on a CPU (field 0), or the times that it was put on a CPU (field 2).
pub fn schedstat(thread: &Path, field: usize) -> Option<f64> {
    fs::read_to_string(thread.join("schedstat")).ok()?.split_whitespace().nth(field)?.parse().ok()
}

/// The CPU time of a process; 0 if it has exited. The ticks in `/proc` are too coarse for an idle broker.
pub fn cpu_s(pid: u32) -> f64 {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: both calls only write through their pointer, which refers to a local variable.
    unsafe {
        if libc::clock_getcpuclockid(pid.cast_signed(), &mut clock) == 0 {
            libc::clock_gettime(clock, &mut time);
        }
    }
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn machine_cpu_s() -> f64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let fields: Vec<f64> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .skip(1)
        .filter_map(|field| field.parse().ok())
        .collect();
    // user, nice, system; irq, softirq
    let busy = [0, 1, 2, 5, 6].iter().filter_map(|index| fields.get(*index)).sum::<f64>();
    busy / ticks_per_second()
}

/// CPU time of exited children and their descendants.
fn children_cpu_s() -> f64 {
    // SAFETY: an all-zero rusage is valid, and getrusage only writes into it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &mut usage);
        usage
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    seconds(usage.ru_utime) + seconds(usage.ru_stime)
}

/// Reads a KiB field of the process status; 0 if the process has exited.
pub fn memory_mib(pid: u32, line: &str) -> f64 {
    proc_field(pid, "status", line) / 1024.0
}

/// Reads the number after `line` in a file of the process; 0 if the process has exited.
fn proc_field(pid: u32, file: &str, line: &str) -> f64 {
    let fields = fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let value = fields.lines().find_map(|text| text.strip_prefix(line));
    value.and_then(|value| value.split_whitespace().next()?.parse().ok()).unwrap_or(0.0)
}

fn ticks_per_second() -> f64 {
    rustix::param::clock_ticks_per_second() as f64
}

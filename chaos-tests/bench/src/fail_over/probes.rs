//! The probes in `chaos-tests/bench/load/fail-over`: light clients that report each success.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;

use crate::chaos_tests_dir;
use crate::figures::Figures;

/// Several times the longest default timeout, which is librdkafka's minute.
const SUCCESS_LIMIT: Duration = Duration::from_secs(240);
/// A success that is reported this soon after a fault may have preceded it.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The command of each client library's probe.
pub struct Programs(BTreeMap<String, Vec<String>>);

impl Programs {
    pub fn install(dir: &Path) -> Result<Programs> {
        let script = chaos_tests_dir().join("bench/load/fail-over/install.py");
        let output = Command::new("python3").arg(script).arg(dir.join("probes")).stderr(Stdio::inherit()).output();
        let output = output.context("these cases need Python: cannot run `python3`")?;
        ensure!(output.status.success(), "cannot build the probes ({})", output.status);
        Ok(Programs(serde_json::from_slice(&output.stdout)?))
    }
}

/// What all probes of a cluster send and read.
pub struct Traffic {
    pub producers_topic: String,
    pub consumers_topic: String,
    /// Between an acknowledgement and the next send.
    pub pause: Duration,
}

/// Running probes. They are killed on drop.
#[derive(Default)]
pub struct Probes {
    processes: Vec<Child>,
    clients: Vec<Arc<Client>>,
}

struct Client {
    /// The library and the role. Several clients may share it.
    name: String,
    pause: Duration,
    successes: Mutex<Vec<Instant>>,
}

impl Client {
    /// The longest time between two successes that ends after `begin`, without the pause.
    fn longest_wait_since(&self, begin: Instant) -> Duration {
        let successes = self.successes.lock();
        let gaps = successes.windows(2).filter(|pair| pair[1] > begin).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default().saturating_sub(self.pause)
    }
}

impl Probes {
    /// Starts one client per role.
    pub fn add(
        &mut self,
        programs: &Programs,
        library: &str,
        roles: &[&str],
        addresses: &str,
        traffic: &Traffic,
    ) -> Result<()> {
        let (Traffic { producers_topic, consumers_topic, pause }, words) = (traffic, &programs.0[library]);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args([addresses, producers_topic, consumers_topic, &pause.as_millis().to_string()]);
        let process = command.args(roles).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.with_context(|| format!("cannot run {}", words[0]))?;
        let output = BufReader::new(process.stdout.take().context("the probe's output is piped")?);
        self.processes.push(process);
        let client = |role| Client { name: format!("{library}_{role}"), pause: *pause, successes: Mutex::default() };
        let clients: Vec<_> = roles.iter().map(client).map(Arc::new).collect();
        self.clients.extend(clients.iter().cloned());
        thread::spawn(move || {
            for index in output.lines().map_while(Result::ok).filter_map(|line| line.parse::<usize>().ok()) {
                clients[index].successes.lock().push(Instant::now());
            }
        });
        Ok(())
    }

    /// Waits until every client has a success after `time`.
    pub fn await_success(&mut self, time: Instant) -> Result<()> {
        while let Some(client) = self.clients.iter().find(|client| client.successes.lock().last() < Some(&time)) {
            ensure!(time.elapsed() < SUCCESS_LIMIT, "{} had no success for {} s", client.name, SUCCESS_LIMIT.as_secs());
            if let Some(status) = self.processes.iter_mut().find_map(|process| process.try_wait().ok()?) {
                bail!("a probe has exited ({status})");
            }
            sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Waits until all clients have recovered from a fault that has just begun. Returns the longest wait of each as `NAME_ms`.
    /// Among clients of one name, that is the worst, and `NAME_best_ms` is the best.
    pub fn measure(&mut self) -> Result<Figures> {
        let begin = Instant::now();
        self.await_success(begin + REPORT_DELAY_MAX)?;
        let mut waits = BTreeMap::<&str, Vec<Duration>>::new();
        for client in &self.clients {
            waits.entry(&client.name).or_default().push(client.longest_wait_since(begin));
        }
        let mut figures = Figures::default();
        for (name, mut waits) in waits {
            waits.sort();
            figures.insert(&format!("{name}_ms"), waits[waits.len() - 1].as_secs_f64() * 1e3);
            if waits.len() > 1 {
                figures.insert(&format!("{name}_best_ms"), waits[0].as_secs_f64() * 1e3);
            }
        }
        Ok(figures)
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Both fail only if the probe has exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_spans_the_fault_and_omits_earlier_waits_and_the_pause() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let successes = Mutex::new([0, 900, 1_210, 1_220].map(at).into());
        let client = Client { name: String::new(), pause: Duration::from_millis(10), successes };
        assert_eq!(client.longest_wait_since(at(905)), Duration::from_millis(300));
    }
}

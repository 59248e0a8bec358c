//! The probes in `chaos-tests/bench/load/fail-over`: light clients that report each success.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::ops::Range;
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
pub const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);
/// One success is no recovery: a consumer may only have processed the records that it had fetched before the fault.
const RECOVERY_SUCCESSES: usize = 10;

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

    pub fn command(&self, name: &str) -> Command {
        let words = &self.0[name];
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }
}

/// What all probes of a cluster send and read.
#[derive(PartialEq, Eq)]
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

#[derive(Default)]
struct Client {
    /// The library and the role. Several clients may share it.
    name: String,
    pause: Duration,
    successes: Mutex<Vec<Instant>>,
    failed_sends: Mutex<Vec<Instant>>,
}

impl Client {
    /// The longest time between two successes that ends in `period`, without the pause. A wait in progress counts.
    fn longest_wait(&self, period: Range<Instant>) -> Duration {
        let successes = self.successes.lock();
        let gaps = successes.windows(2).filter(|pair| pair[1] > period.start).map(|pair| pair[1] - pair[0]);
        gaps.chain(successes.last().map(|last| period.end - *last)).max().unwrap_or_default().saturating_sub(self.pause)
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
        let mut command = programs.command(library);
        command.args([addresses, &traffic.producers_topic, &traffic.consumers_topic]);
        command.arg(traffic.pause.as_millis().to_string());
        let process = command.args(roles).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = process.with_context(|| format!("cannot run {}", command.get_program().display()))?;
        let output = BufReader::new(process.stdout.take().context("the probe's output is piped")?);
        self.processes.push(process);
        let client = |role: &&str| {
            let role = role.split_once('=').map_or(*role, |(role, _group)| role);
            Client { name: format!("{library}_{role}"), pause: traffic.pause, ..Client::default() }
        };
        let clients: Vec<_> = roles.iter().map(client).map(Arc::new).collect();
        self.clients.extend(clients.iter().cloned());
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Ok(index) = line.parse::<usize>() {
                    clients[index].successes.lock().push(Instant::now());
                } else if let Some(Ok(index)) = line.strip_suffix(" failed").map(str::parse::<usize>) {
                    clients[index].failed_sends.lock().push(Instant::now());
                }
            }
        });
        Ok(())
    }

    /// Waits until every client has a success after `time`.
    pub fn await_success(&mut self, time: Instant) -> Result<()> {
        while let Some(client) = self.clients.iter().find(|client| client.successes.lock().last() < Some(&time)) {
            ensure!(time.elapsed() < SUCCESS_LIMIT, "{} had no success for {} s", client.name, SUCCESS_LIMIT.as_secs());
            self.pause()?;
        }
        Ok(())
    }

    /// Sleeps between two checks of the clients.
    fn pause(&mut self) -> Result<()> {
        if let Some(status) = self.processes.iter_mut().find_map(|process| process.try_wait().ok()?) {
            bail!("a probe has exited ({status})");
        }
        sleep(Duration::from_millis(50));
        Ok(())
    }

    /// Waits until all clients have recovered from a fault that has just begun. Returns the longest wait of each as `NAME_ms`.
    /// Among clients of one name, that is the worst, and `NAME_best_ms` is the best.
    pub fn measure(&mut self) -> Result<Figures> {
        self.measure_during(|| Ok(()))
    }

    /// Like [`Probes::measure`], for a fault that takes time to inject.
    pub fn measure_during(&mut self, inject: impl FnOnce() -> Result<()>) -> Result<Figures> {
        let begin = Instant::now();
        inject()?;
        self.await_success(Instant::now() + REPORT_DELAY_MAX)?;
        Ok(self.waits_since(begin))
    }

    /// Like [`Probes::measure`], for a fault from which clients may never recover. Their waits end at `length.end`.
    /// Successes before `length.start` are no recovery, because a fault may take effect late.
    /// Adds the number of waiting clients as `unrecovered`, and the producers' failed sends as `NAME_failed`.
    pub fn measure_within(&mut self, length: Range<Duration>) -> Result<Figures> {
        let begin = Instant::now();
        let mut waiting = self.clients.clone();
        while !waiting.is_empty() && begin.elapsed() < length.end {
            self.pause()?;
            waiting.retain(|client| count_since(&client.successes, begin + length.start) < RECOVERY_SUCCESSES);
        }
        let mut figures = self.waits_since(begin);
        figures.insert("unrecovered", waiting.len() as f64);
        for client in self.clients.iter().filter(|client| client.name.ends_with("producer")) {
            let name = format!("{}_failed", client.name);
            figures.insert(&name, figures.get(&name).unwrap_or(0.0) + count_since(&client.failed_sends, begin) as f64);
        }
        Ok(figures)
    }

    fn waits_since(&self, begin: Instant) -> Figures {
        let mut waits = BTreeMap::<&str, Vec<Duration>>::new();
        for client in &self.clients {
            waits.entry(&client.name).or_default().push(client.longest_wait(begin..Instant::now()));
        }
        let mut figures = Figures::default();
        for (name, mut waits) in waits {
            waits.sort();
            figures.insert(&format!("{name}_ms"), waits[waits.len() - 1].as_secs_f64() * 1e3);
            if waits.len() > 1 {
                figures.insert(&format!("{name}_best_ms"), waits[0].as_secs_f64() * 1e3);
            }
        }
        figures
    }
}

fn count_since(times: &Mutex<Vec<Instant>>, begin: Instant) -> usize {
    times.lock().iter().rev().take_while(|time| **time > begin).count()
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
        let client = Client { pause: Duration::from_millis(10), successes, ..Client::default() };
        assert_eq!(client.longest_wait(at(905)..at(1_230)), Duration::from_millis(300));
        assert_eq!(client.longest_wait(at(905)..at(2_230)), Duration::from_secs(1));
    }
}

//! Runs Kafka's load tools against any broker, through `kafka.sh`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::payload::{self, Payload};
use crate::figures::Figures;
use crate::script::Script;

const PACKAGE: &str = "org.apache.kafka.tools";

pub struct Tools {
    script: Script,
    compressible_records: PathBuf,
}

impl Tools {
    /// Writes the file of compressible records into `dir`.
    pub fn new(script: Script, dir: &Path) -> Result<Tools> {
        let compressible_records = dir.join("compressible-records.txt");
        fs::create_dir_all(dir)?;
        fs::write(&compressible_records, payload::compressible_records())?;
        Ok(Tools { script, compressible_records })
    }

    /// Runs `kafka-topics` and returns its output.
    pub fn topics(&self, bootstrap: &str, arguments: &[&str]) -> Result<String> {
        self.call("tool", "TopicCommand", bootstrap, arguments)
    }

    fn call(&self, verb: &str, class: &str, bootstrap: &str, arguments: &[&str]) -> Result<String> {
        let class = format!("{PACKAGE}.{class}");
        self.script.call(&[&[verb, &class, "--bootstrap-server", bootstrap], arguments].concat())
    }

    /// Runs ProducerPerformance, excluding the first `warm_up` records. Without a rate, it runs unthrottled.
    pub fn produce(
        &self,
        bootstrap: &str,
        topic: &str,
        records: u64,
        warm_up: u64,
        payload: Payload,
        rate: Option<u32>,
    ) -> Result<Figures> {
        // A fixed rate measures latency, so lingering is off.
        let linger = if rate.is_some() { "linger.ms=0" } else { "linger.ms=5" };
        let rate = rate.map_or("-1".to_string(), |rate| rate.to_string());
        let (all, warm_up) = ((warm_up + records).to_string(), warm_up.to_string());
        let (source, value, codec) = match payload {
            Payload::Random { bytes } => ("--record-size", bytes.to_string(), "none"),
            Payload::Compressible { codec } => {
                ("--payload-file", self.compressible_records.display().to_string(), codec)
            }
        };
        let compression = format!("compression.type={codec}");
        let load = ["--topic", topic, "--num-records", &all, "--warmup-records", &warm_up, "--throughput", &rate];
        let settings = [source, &value, "--command-property", "acks=all", linger, "batch.size=65536", &compression];
        let text = self.call("load", "ProducerPerformance", bootstrap, &[&load[..], &settings].concat())?;
        let last =
            text.lines().rev().find(|line| line.contains("99.9th")).with_context(|| format!("no result in {text}"))?;
        parse_result(last).with_context(|| format!("cannot parse the result: {last}"))
    }

    /// Runs ConsumerPerformance, excluding the time to join the group.
    pub fn consume(&self, bootstrap: &str, topic: &str, records: u64) -> Result<Figures> {
        let arguments = ["--topic", topic, "--num-records", &records.to_string(), "--hide-header"];
        let text = self.call("load", "ConsumerPerformance", bootstrap, &arguments)?;
        let last = text.lines().last().unwrap_or_default();
        let fields: Vec<&str> = last.split(',').map(str::trim).collect();
        let field = |at: usize| -> Option<f64> { fields.get(at)?.parse().ok() };
        let (consumed, rate) = (field(4), field(9));
        let consumed = consumed.with_context(|| format!("no result in {text}"))?;
        ensure!(consumed >= records as f64, "expected {records} records, consumed {consumed}");
        Ok(Figures::from([("records_per_s", rate.with_context(|| format!("no result in {text}"))?)]))
    }

    /// Runs EndToEndLatency, which sends one record at a time.
    pub fn end_to_end(&self, bootstrap: &str, topic: &str, records: u64, record_bytes: u64) -> Result<Figures> {
        let (records, record_bytes) = (records.to_string(), record_bytes.to_string());
        let arguments =
            ["--topic", topic, "--num-records", &records, "--producer-acks", "all", "--record-size", &record_bytes];
        let text = self.call("load", "EndToEndLatency", bootstrap, &arguments)?;
        parse_end_to_end(&text).with_context(|| format!("no result in {text}"))
    }
}

/// `1000 steady state records sent, 999.1 records/sec (0.95 MB/sec), 1.2 ms avg latency, 9.0 ms max latency, 1 ms 50th, 2 ms 95th, …`
fn parse_result(line: &str) -> Option<Figures> {
    let mut figures = Figures::default();
    for part in line.split(", ") {
        let number: f64 = part.split_whitespace().next()?.parse().ok()?;
        let name = match part {
            part if part.contains("records/sec") => "records_per_s",
            part if part.contains("avg latency") => "avg_ms",
            part if part.contains("max latency") => "max_ms",
            part if part.contains("99.9th") => "p999_ms",
            part if part.contains("99th") => "p99_ms",
            part if part.contains("95th") => "p95_ms",
            part if part.contains("50th") => "p50_ms",
            _ => continue,
        };
        figures.insert(name, number);
    }
    figures.get("records_per_s").is_some().then_some(figures)
}

/// `Avg latency: 1.2345 ms`, then `Percentiles: 50th = 1, 99th = 9, 99.9th = 40`.
fn parse_end_to_end(text: &str) -> Option<Figures> {
    let number = |after: &str| -> Option<f64> {
        let rest = text.split(after).nth(1)?.trim_start();
        rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?.parse().ok()
    };
    Some(Figures::from([
        ("avg_ms", number("Avg latency:")?),
        ("p50_ms", number("50th =")?),
        ("p99_ms", number(" 99th =")?),
        ("p999_ms", number("99.9th =")?),
    ]))
}

#[cfg(test)]
mod tests {
    use super::{parse_end_to_end, parse_result};

    #[test]
    fn parses_end_to_end_latency_result() {
        let text = "0\t12.5\nAvg latency: 1.5312 ms\n\nPercentiles: 50th = 1, 99th = 9, 99.9th = 40\n";
        let figures = parse_end_to_end(text).expect("understood");
        assert_eq!(figures.to_string(), "avg_ms=1.53 p50_ms=1.00 p999_ms=40.0 p99_ms=9.00");
        assert!(parse_end_to_end("nothing").is_none());
    }

    #[test]
    fn parses_producer_performance_result() {
        let line = "60000 steady state records sent, 2999.5 records/sec (2.93 MB/sec), 1.34 ms avg latency, 88.00 ms max latency, \
                    1 ms 50th, 3 ms 95th, 9 ms 99th, 40 ms 99.9th.";
        let figures = parse_result(line).expect("understood");
        let values = ["records_per_s", "p50_ms", "p99_ms", "p999_ms"].map(|name| figures.get(name));
        assert_eq!(values, [2999.5, 1.0, 9.0, 40.0].map(Some));
        assert!(parse_result("nothing").is_none());
    }
}

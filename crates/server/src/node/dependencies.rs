//! The state of what the process uses besides its disk and its peers, for the health, the log and the metrics.
//!
//! The bucket, the links and the file descriptors report their own problems.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::admin::health::{HealthStatus, Problem};
use duolog_security::audit;
use duolog_security::login::Authenticator;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::log_output::LogOutput;
use super::logging;
use super::tls_files::TlsFiles;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Dependencies {
    pub authenticator: Arc<Authenticator>,
    pub tls_files: Option<Arc<TlsFiles>>,
}

struct Check {
    /// The label in metrics.
    dependency: &'static str,
    /// `None` if the dependency works.
    cause: Option<String>,
    /// `Healthy` makes the problem a warning, which does not block a rolling restart.
    status: HealthStatus,
    /// A phrase whose subject is the node.
    fault: &'static str,
    remedy: &'static str,
}

impl Dependencies {
    /// It never blocks.
    fn check(&self) -> [Check; 5] {
        [
            Check {
                dependency: "stdout",
                cause: logging::STDOUT.get().and_then(LogOutput::problem),
                status: HealthStatus::Healthy,
                fault: "cannot write its log",
                remedy: "check the reader of its standard output",
            },
            Check {
                dependency: "audit",
                cause: logging::AUDIT.get().and_then(LogOutput::problem),
                status: HealthStatus::Healthy,
                fault: "cannot write its audit log",
                remedy: "check logging.audit_path and then send SIGHUP, or without that key check the disk of data_dir",
            },
            Check {
                dependency: "jwks",
                cause: self.authenticator.keys_failure(),
                status: HealthStatus::Healthy,
                fault: "cannot load the identity provider's keys",
                remedy: "check auth.oauth_jwks_url, and do not restart the node, which would lose the keys that it has",
            },
            Check {
                dependency: "tls_files",
                cause: self.tls_files.as_deref().and_then(TlsFiles::failure),
                status: HealthStatus::Healthy,
                fault: "cannot reload its TLS files",
                remedy: "repair them before its next start",
            },
            Check {
                dependency: "certificate",
                cause: self.tls_files.as_deref().and_then(TlsFiles::expired),
                status: HealthStatus::Degraded,
                fault: "presents an expired certificate",
                remedy: "replace the file",
            },
        ]
    }

    /// Publishes the problems, and logs their changes. Runs forever.
    pub async fn report(self, broker: Broker) {
        let mut known = BTreeMap::new();
        let mut reported_drops = BTreeMap::new();
        loop {
            let node = broker.node_id().0;
            for Check { dependency, cause, status, fault, remedy } in self.check() {
                let Some(cause) = cause else {
                    if known.remove(dependency).is_some() {
                        tracing::info!(dependency, "dependency works again");
                    }
                    continue;
                };
                let problem = Problem { status, message: format!("node {node} {fault}: {cause}; {remedy}") };
                if known.get(dependency) != Some(&problem) {
                    tracing::warn!(dependency, "dependency is failing: {}", problem.message);
                    known.insert(dependency, problem);
                }
            }
            broker.operations().set_dependency_problems(known.values().cloned().collect());
            mark_gaps(&mut reported_drops);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Logs how many lines an output has lost, once it works again. `reported` has the previous totals.
fn mark_gaps(reported: &mut BTreeMap<&'static str, u64>) {
    for (name, output) in logging::outputs().filter(|(_, output)| output.problem().is_none()) {
        let total = output.dropped_lines();
        match total - reported.insert(name, total).unwrap_or(0) {
            0 => {}
            count if name == "audit" => tracing::warn!(target: audit::TARGET, count, "events dropped"),
            count => tracing::warn!(output = name, count, "dropped log lines"),
        }
    }
}

impl Collector for Dependencies {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Whether a dependency of this node fails or hangs.";
        let mut failing = encoder.encode_descriptor("duolog_dependency_failing", help, None, MetricType::Gauge)?;
        for Check { dependency, cause, .. } in self.check() {
            failing.encode_family(&[("dependency", dependency)])?.encode_gauge(&i64::from(cause.is_some()))?;
        }
        let help = "Log lines that were dropped because their output was slow or failed.";
        let mut dropped = encoder.encode_descriptor("duolog_logging_dropped_lines", help, None, MetricType::Counter)?;
        for (name, output) in logging::outputs() {
            dropped
                .encode_family(&[("output", name)])?
                .encode_counter::<NoLabelSet, u64, u64>(&output.dropped_lines(), None)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dependencies")
    }
}

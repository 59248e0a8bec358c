//! The metric for the expiry of the certificates that the ports use.

use std::fmt;

use duolog_security::tls::{Acceptor, Expiry};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

const NAME: &str = "duolog_tls_certificate_expiry_timestamp_seconds";

/// The acceptors of all ports.
#[derive(Debug)]
pub(super) struct CertificateMetrics(pub(super) Vec<Acceptor>);

impl Collector for CertificateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let mut expiries: Vec<Expiry> = self.0.iter().flat_map(Acceptor::expiries).collect();
        // One port may reject a new file that another accepts, so the earliest time counts.
        expiries.sort();
        expiries.dedup_by_key(|expiry| (expiry.path.clone(), expiry.is_ca));
        let help = "When the first certificate of a loaded file expires, in seconds since 1970.";
        let mut metric = encoder.encode_descriptor(NAME, help, None, MetricType::Gauge)?;
        for Expiry { path, is_ca, not_after_seconds } in expiries {
            let kind = if is_ca { "ca" } else { "certificate" };
            let labels = vec![("kind", kind.to_owned()), ("path", path.display().to_string())];
            metric.encode_family(&labels)?.encode_gauge(&not_after_seconds)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use duolog_security::tls::{AcceptorOptions, Authority, NODE_NAME, NodeFiles};
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn the_alert_has_one_series_per_file() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::generate("test", 9).unwrap();
        let certificate = Authority::open(&ca).unwrap().issue_node(NODE_NAME, &[], 1).unwrap();
        let certificate = certificate.write(dir.path(), "node").unwrap();
        let ca = ca.write(dir.path(), "ca").unwrap().chain;
        let files = NodeFiles { certificate, client_ca: ca.clone(), ca, node_name: NODE_NAME.to_owned() };
        let acceptor = |nodes| Acceptor::new(&files, AcceptorOptions { nodes, ..AcceptorOptions::default() }).unwrap();
        let mut registry = Registry::default();
        registry.register_collector(Box::new(CertificateMetrics(vec![acceptor(false), acceptor(true)])));
        let page = duolog_broker::prometheus::encode(&registry);
        let kinds: Vec<_> = page.lines().filter_map(|line| line.strip_prefix(NAME)?.split('"').nth(1)).collect();
        assert_eq!(kinds, ["ca", "certificate"], "{page}");
        assert!(include_str!("../../../../deploy/monitoring/alerts.yaml").contains(NAME));
    }
}

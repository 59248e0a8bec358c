//! How clients reach a cluster. This file has the settings of librdkafka, each with its reason.

mod bootstrap;
pub mod deployment;
pub(crate) mod wire;

use std::time::Duration;

use rdkafka::ClientConfig;

pub use bootstrap::Bootstrap;

/// The timeout of a single query to the cluster.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a producer waits for a delivery report. It exceeds `message.timeout.ms`, which emulated runs turn off.
pub const REPORT_LIMIT: Duration = Duration::from_secs(70);

/// Only what a client needs to connect and to log in.
pub fn defaults(bootstrap: &Bootstrap) -> ClientConfig {
    let mut config = ClientConfig::new();
    bootstrap.configure(&mut config);
    config.set("bootstrap.servers", bootstrap.to_string()).remove("socket.connection.setup.timeout.ms");
    config
}

/// A member of a group with [`defaults`].
pub fn default_member(bootstrap: &Bootstrap, group: &str) -> ClientConfig {
    let mut config = consumer(defaults(bootstrap));
    config.set("group.id", group);
    config
}

/// Adds what every consumer needs. With the metadata recovery, a consumer of librdkafka 2.16 can deadlock (docs/reference/kafka.md).
fn consumer(mut config: ClientConfig) -> ClientConfig {
    config.set("metadata.recovery.strategy", "none");
    config
}

/// The settings common to all other clients. They are eager, so that the load continues during short faults.
pub fn base(bootstrap: &Bootstrap) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap.to_string())
        // Nodes restart within two seconds. The default of 10 s would hide that from the client.
        .set("reconnect.backoff.ms", "50")
        .set("reconnect.backoff.max.ms", "500")
        // A paused leader does not respond, so the client must poll for the new one.
        .set("topic.metadata.refresh.interval.ms", "1000")
        // A paused node's kernel still accepts connections. This is the lowest allowed timeout.
        .set("socket.connection.setup.timeout.ms", "1000")
        // Requests in flight to a paused node time out and are retried at the new leader.
        .set("socket.timeout.ms", "3000")
        .set("retry.backoff.ms", "50")
        // Closed connections are expected.
        .set("log.connection.close", "false");
    if bootstrap.is_slow {
        config
            .set("reconnect.backoff.ms", "1000")
            .set("reconnect.backoff.max.ms", "3000")
            .set("topic.metadata.refresh.interval.ms", "60000")
            .set("socket.connection.setup.timeout.ms", "20000")
            .set("socket.timeout.ms", "20000")
            .set("retry.backoff.ms", "500");
    }
    bootstrap.configure(&mut config);
    config
}

pub fn producer(bootstrap: &Bootstrap) -> ClientConfig {
    let mut config = base(bootstrap);
    config
        .set("enable.idempotence", "true")
        .set("acks", "all")
        // Longer than any fault: a record times out only if the cluster does not recover.
        .set("message.timeout.ms", "60000")
        // How long the broker may hold a produce request.
        .set("request.timeout.ms", "5000")
        // Small, early batches keep the acknowledgement time close to the record's own latency.
        .set("linger.ms", "5")
        .set("queue.buffering.max.messages", "20000");
    if bootstrap.is_slow {
        // Several boots in a row outlast any timeout. After a timeout, librdkafka resends the other records
        // under a new epoch, and no broker can recognize those duplicates.
        config.set("message.timeout.ms", "0");
    }
    config
}

/// A reader that reports an out-of-range position instead of resetting it.
pub fn reader(bootstrap: &Bootstrap) -> ClientConfig {
    let mut config = consumer(base(bootstrap));
    config
        .set("group.id", &bootstrap.unused_group)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("auto.offset.reset", "error")
        .set("fetch.error.backoff.ms", "50")
        // A corrupt batch is a broker bug and must be detected.
        .set("check.crcs", "true");
    if bootstrap.is_slow {
        // Emulated nodes serve about 30 requests per second in all, so the records of several bursts share a fetch.
        config.set("fetch.min.bytes", "65536").set("fetch.wait.max.ms", "5000");
    }
    config
}

/// A member of a KIP-848 group. The broker sets its session timeout and heartbeat interval.
pub fn consumer_protocol_member(bootstrap: &Bootstrap, group: &str) -> ClientConfig {
    let mut config = member(bootstrap, group);
    config.set("group.protocol", "consumer").remove("session.timeout.ms").remove("heartbeat.interval.ms");
    config
}

pub fn member(bootstrap: &Bootstrap, group: &str) -> ClientConfig {
    let mut config = reader(bootstrap);
    config
        .set("group.id", group)
        // A new group has no offsets. Separate queries detect lost offsets.
        .set("auto.offset.reset", "earliest")
        // Members do not fail, so short timeouts would only add rebalances during coordinator failover.
        .set("session.timeout.ms", "10000")
        .set("heartbeat.interval.ms", "1000")
        .set("max.poll.interval.ms", "30000");
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consumers_disable_the_metadata_recovery() {
        let bootstrap = Bootstrap::from("localhost:9092".to_owned());
        let strategy = |config: ClientConfig| config.create_native_config().unwrap().get("metadata.recovery.strategy");
        assert_eq!(strategy(reader(&bootstrap)).unwrap(), "none");
        for member in [default_member, member, consumer_protocol_member] {
            assert_eq!(strategy(member(&bootstrap, "group")).unwrap(), "none");
        }
        assert_eq!(strategy(defaults(&bootstrap)).unwrap(), "rebootstrap");
    }
}

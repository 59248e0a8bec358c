//! A standalone node, driven through the broker API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::lite::{LightPull, LightQueue};
use duolog_broker::api::messages::{Filter, Pull};
use duolog_broker::api::{Acks, EpochCheck, Fetch, FetchPartition, NewTopic, ProducePartition, TopicRef};
use duolog_broker::{Broker, Settings};
use duolog_cluster::ClusterOptions;
use duolog_simulator::{Executor, is_virtual};
use duolog_test_broker::{DATA_GROUP, cluster_options, settings, start_broker};
pub use duolog_test_broker::{TIMEOUT, batch_at, until};
use duolog_types::split::SplitReason;
use duolog_types::{BrokerGroupId, IsolationLevel, Offset, TopicPartition};
use tempfile::TempDir;

pub struct Node {
    pub broker: Broker,
    pub runtime: Executor,
    pub dir: Arc<TempDir>,
}

/// Every test ends with a clean stop, unless it has failed.
impl Drop for Node {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            if is_virtual() { self.runtime.block_on(self.broker.stop_here()) } else { self.broker.stop() }.unwrap();
        }
    }
}

impl Node {
    /// Starts a standalone node in a temporary directory and waits until it is ready.
    pub fn start() -> Self {
        Self::start_with(|_, _| {})
    }

    /// Starts a node that has topic "t" with two partitions.
    pub fn with_topic(configs: &[(&str, &str)]) -> Self {
        let node = Self::start();
        node.create_topic("t", configs);
        node
    }

    /// Starts a node with custom settings.
    pub fn start_with(change: impl FnOnce(&mut Settings, &mut ClusterOptions)) -> Self {
        Self::start_by(|mut settings, mut options| {
            change(&mut settings, &mut options);
            start_broker(settings, options)
        })
    }

    /// Starts a node whose broker `start` creates from the default settings.
    pub fn start_by(start: impl FnOnce(Settings, ClusterOptions) -> (Broker, Executor)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings =
            Settings { num_partitions: 1, auto_create_topics: false, authorization_enabled: true, ..settings() };
        let options = ClusterOptions { broker_groups: 3, ..cluster_options(dir.path()) };
        let (broker, runtime) = start(settings, options);
        until("the node is ready", || broker.is_ready());
        Self { broker, runtime, dir: Arc::new(dir) }
    }

    /// Stops cleanly and returns the data directory.
    pub fn stop(self) -> Arc<TempDir> {
        self.dir.clone()
    }

    /// Stops cleanly and starts again with the default settings.
    pub fn restart(self) -> Self {
        let dir = self.stop();
        Self::start_with(|_, options| copy_dir(dir.path(), &options.data_dir))
    }

    /// Produces to partition 0 of topic "t".
    pub fn produce_to_first_partition(&self, records: Bytes) {
        let request = ProducePartition { topic: topic(), partition: 0, records, is_pipelined: false };
        let produced = self.runtime.block_on(self.broker.partitions().produce(
            vec![request],
            Acks::All { timeout: TIMEOUT },
            Default::default(),
        ));
        assert!(produced[0].is_ok(), "{produced:?}");
    }

    /// Moves a partition to a new child of its broker group, and waits until that serves.
    pub fn split_off(&self, partition: TopicPartition) {
        let (cluster, host) = (self.broker.replication(), || self.broker.metadata().host_of(partition).unwrap());
        let has_formed = || cluster.topology().groups.values().all(|placement| placement.founders.is_empty());
        until("the groups have formed", has_formed);
        let child =
            self.runtime.block_on(cluster.begin_split(host(), vec![partition], SplitReason::Manual, None)).unwrap();
        until("the split has ended", || {
            host() == child && has_formed() && self.broker.metadata().group_leader(child).is_some()
        });
    }

    /// Waits until the first data group has applied its whole log.
    pub fn until_applied(&self) {
        let group = self.broker.replication().group(DATA_GROUP).unwrap();
        until("applied", || {
            group.applied().borrow().map(|mark| mark.index) == group.log().last().map(|(_, index)| index.0)
        });
    }

    /// Creates a topic with two partitions.
    pub fn create_topic(&self, name: &str, configs: &[(&str, &str)]) {
        self.create_topic_of(name, 2, configs);
    }

    pub fn create_topic_of(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: None,
            assignments: Vec::new(),
            configs: configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect(),
        };
        let created = self.runtime.block_on(self.broker.controller().create_topics(vec![topic], TIMEOUT, false));
        assert!(created[0].is_ok(), "{created:?}");
    }
}

pub fn topic() -> TopicRef {
    TopicRef::Name("t".to_owned())
}

/// An unfiltered pull from partition 0 of topic "t" that does not wait.
pub fn pull_request(offset: Offset) -> Pull {
    Pull {
        group: crate::pop::node::group(),
        topic: topic(),
        partition: 0,
        offset,
        count_max: 16,
        bytes_max: usize::MAX,
        filter: Filter::All,
        wait_max: Duration::ZERO,
        client: Default::default(),
    }
}

/// An unfiltered pull from offset 0 of a light queue that does not wait.
pub fn light_pull_request(broker_group: BrokerGroupId, queue: LightQueue) -> LightPull {
    let Pull { group, offset, count_max, bytes_max, filter, wait_max, client, .. } = pull_request(Offset(0));
    LightPull {
        group,
        broadcasting_client: None,
        broker_group,
        queue,
        offset,
        count_max,
        bytes_max,
        filter,
        wait_max,
        client,
    }
}

/// A fetch from one partition of topic "t" that waits for the first byte.
pub fn fetch_request(partition: i32, from: i64, bytes_max: i32, wait_ms_max: i32) -> Fetch {
    let partition = FetchPartition {
        topic: topic(),
        partition,
        fetch_offset: Offset(from),
        bytes_max,
        epoch: EpochCheck::default(),
        last_fetched_epoch: None,
    };
    Fetch {
        partitions: vec![partition],
        bytes_min: 1,
        bytes_max,
        wait_max: Duration::from_millis(wait_ms_max as u64),
        isolation: IsolationLevel::ReadUncommitted,
        client: Default::default(),
    }
}

/// Copies a data directory for a restart, because a stopped node keeps its tables open while it has a handle.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

//! Client helpers that find a topic's leader and retry when leadership moves.

use super::{Client, Cluster, Layout, ProduceResult, wait_for, wait_for_some};

/// LEADER_NOT_AVAILABLE and NOT_LEADER_OR_FOLLOWER.
const MOVED: [i16; 2] = [5, 6];

impl Cluster {
    /// Starts a cluster with a topic that holds these values.
    pub fn with_records(layout: Layout, topic: &str, values: impl Iterator<Item = String>) -> Self {
        let cluster = Self::start(layout);
        cluster.node(0).client().create_topic(topic, &[]);
        // A leadership transfer leaves the outcome of a record in flight unknown.
        wait_for("the preferred node leads", || cluster.node(0).client().has_preferred_leader(topic));
        for value in values {
            assert_eq!(cluster.produce(topic, &value).error_code, 0);
        }
        cluster
    }

    /// Connects to the topic's leader, according to the first node that responds.
    pub fn leader_client(&self, topic: &str) -> Option<Client> {
        let connect = |id: &u64| Client::connect(self.node(*id).ports.kafka).ok();
        let leader = self.started().iter().find_map(|id| connect(id)?.leader(topic))?;
        connect(&leader)
    }

    /// One record, acks = all.
    pub fn produce(&self, topic: &str, value: &str) -> ProduceResult {
        self.at_leader(topic, |client| {
            let produced = client.produce(topic, value).expect("a response to Produce");
            (!MOVED.contains(&produced.error_code)).then_some(produced)
        })
    }

    /// Every visible record from the start of a topic.
    pub fn fetch_all(&self, topic: &str) -> Vec<String> {
        self.at_leader(topic, |client| match client.try_fetch_all(topic) {
            Ok(values) => Some(values),
            Err(code) => {
                assert!(MOVED.contains(&code), "{topic}: error code {code}");
                None
            }
        })
    }

    fn at_leader<T>(&self, topic: &str, request: impl Fn(&mut Client) -> Option<T>) -> T {
        wait_for_some(&format!("the leader of {topic} responds"), || request(&mut self.leader_client(topic)?))
    }
}

//! Mirror topics that a test fills itself, without a source. The node must lead [`DATA_GROUP`], the only data group.

use duolog_broker::api::{NewMirror, NewTopic};
use duolog_broker::{Broker, MirrorAppend, MirrorTerm};
use duolog_record::RecordBatch;
use duolog_types::TopicPartition;
use duolog_types::link::{Link, Mirror};

use crate::data::new_topic;
use crate::{DATA_GROUP, TIMEOUT, topic_ref};

/// The name of their link.
pub const LINK: &str = "link";

/// Creates a mirror with one partition.
pub async fn create_mirror(broker: &Broker, name: &str, configs: &[(&str, &str)]) -> TopicPartition {
    let mirrors = broker.mirrors();
    if mirrors.link(LINK).is_none() {
        mirrors.put_link(Link { name: LINK.to_owned(), ..Link::default() }).await.expect("the link is created");
    }
    let topic = NewTopic { partitions: Some(1), ..new_topic(name, configs) };
    let mirror = Mirror { link: LINK.to_owned(), source_id: None, is_fenced: false };
    mirrors
        .controller()
        .create_mirrors(vec![NewMirror { topic, mirror, layout: None }], TIMEOUT)
        .await
        .remove(0)
        .expect("the mirror is created");
    TopicPartition { topic: broker.metadata().topic_head(&topic_ref(name)).expect("the topic exists").id, partition: 0 }
}

/// Appends batches that span every offset from the log end on.
pub async fn append_to_mirror(broker: &Broker, partition: TopicPartition, batches: Vec<RecordBatch>) {
    let append = MirrorAppend { partition, row: None, batches };
    mirror_term(broker).append(vec![append]).await.remove(0).expect("the batches are stored");
}

/// The term of the data group.
#[must_use]
pub fn mirror_term(broker: &Broker) -> MirrorTerm {
    broker.mirrors().terms().into_iter().find(|term| term.group() == DATA_GROUP).expect("this node leads")
}

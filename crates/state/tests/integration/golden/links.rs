//! The script's cluster link, from its creation to its deletion.

use duolog_record::entry::BatchMeta;
use duolog_record::gap_batches;
use duolog_state::command::{CatalogCommand, LinkCommand, PartitionCommand};
use duolog_state::rows::{MirrorRow, MirrorStop};
use duolog_state::{Command, reader};
use duolog_types::link::{Link, LinkLogin, LinkTls, Mirror, Promotion};
use duolog_types::{
    BrokerGroupId, Durability, EncryptedSecret, LeaderEpoch, Offset, TimestampMs, TopicConfig, TopicId, TopicPartition,
};

use super::script::Script;

pub fn mirror(script: &mut Script) {
    let (id, source_id) = (TopicId([0xb1; 16]), Some(TopicId([0xb2; 16])));
    let partition = TopicPartition { topic: id, partition: 0 };
    let config = TopicConfig::default().with_mirror(Some(Mirror { link: "old".into(), source_id, is_fenced: false }));
    let change = |command| Command::Catalog(CatalogCommand::Link(command));
    let upsert = |catalog_version, config| PartitionCommand::UpsertTopic {
        topic_id: id,
        catalog_version,
        partitions: vec![0],
        config,
    };
    script.command(change(LinkCommand::Put(Box::new(link()))));
    script.command(Command::Catalog(CatalogCommand::CreateTopic {
        name: "mirror".into(),
        id,
        partitions: vec![BrokerGroupId(1)],
        config: config.clone(),
        timestamp: TimestampMs(13),
    }));
    let row = MirrorRow {
        start: Offset(7),
        epochs: vec![(Offset(8), LeaderEpoch(4))],
        skipped: 5,
        has_caught_up: true,
        complete_at: TimestampMs(6),
        stop: Some(MirrorStop::Overtaken("gap".into())),
    };
    script.all(Command::Partitions, [upsert(1, config), PartitionCommand::PutMirrorRow { partition, row }]);
    let meta = BatchMeta {
        partition,
        base_offset: Offset(0),
        durability: Durability::SYNC_SYNC,
        flags: 0,
        log_append_time: None,
    };
    script
        .batches(|entry| gap_batches(Offset(0)..Offset(9), TimestampMs(14)).for_each(|batch| entry.push(meta, &batch)));
    let version = reader::topic_by_id(script.tables(), id).unwrap().map(|topic| topic.version);
    let promotion = Promotion {
        source_id,
        ends: vec![Offset(9)],
        epochs: vec![Some(LeaderEpoch(16))],
        has_diverged: false,
        at: TimestampMs(15),
    };
    script.all(
        change,
        [
            LinkCommand::FenceAll(vec![(id, version)]),
            LinkCommand::Promote(id, promotion),
            LinkCommand::MarkDiverged { link: "old".into(), topic: "mirror".into() },
            LinkCommand::Delete("old".into()),
        ],
    );
    script.command(Command::Partitions(upsert(2, TopicConfig::default())));
}

fn link() -> Link {
    Link {
        name: "old".into(),
        bootstrap: vec!["kafka:9092".into()],
        source_cluster_id: "source".into(),
        tls: Some(LinkTls { ca: Some("ca".into()), certificate: Some(("chain".into(), EncryptedSecret(vec![1]))) }),
        login: Some(LinkLogin {
            mechanism: "PLAIN".into(),
            user: "ann".into(),
            password: EncryptedSecret(vec![2]),
            token_endpoint: Some("https://idp/token".into()),
            scope: None,
        }),
        topics: "a".into(),
        exclude_topics: "b".into(),
        groups: "c".into(),
        exclude_groups: "d".into(),
        skip_deleted: "e".into(),
        copies_acls: true,
        copies_group_acls: false,
        throttle_bytes_per_second: 300,
        sync_interval_ms: 400,
        is_paused: false,
        version: 0,
    }
}

//! `duolog loss export --data-dir`: the records that only the log of a lost node has. It writes nothing.

use std::fs::File;

use anyhow::{Context, ensure};
use duolog_broker::api::loss::{DiscardedBatch, LossCursor, LostPage};
use duolog_cli::{LostLog, PrintLost};
use duolog_commit_log::{RealDisk, salvage};
use duolog_http::describe_lost_page;
use duolog_node::identity::NodeFile;
use duolog_record::entry::EntryView;
use duolog_state::{EntryKind, reader};
use duolog_types::TopicId;

use super::verify::open_state;

/// See [`duolog_cli::ReadLostLog`].
pub fn read_log(log: &LostLog, print: &mut PrintLost<'_>) -> anyhow::Result<Vec<String>> {
    let LostLog { data_dir, id, last_index, names } = log;
    let shown = data_dir.display();
    let group_dir = data_dir.join("groups").join(id.group.to_string());
    let log_dir = group_dir.join("log");
    ensure!(
        log_dir.is_dir(),
        "--data-dir {shown}: found no log of broker group {}: name the data_dir of a node that had a replica, and run as its owner",
        id.group
    );
    NodeFile::check_level(data_dir)?;
    // A copy of the directory may lack the file.
    let lock = File::open(data_dir.join("LOCK")).ok();
    ensure!(
        lock.as_ref().is_none_or(|lock| lock.try_lock().is_ok()),
        "--data-dir {shown}: the directory is in use: name that of a lost node, which must be stopped"
    );
    // The log is readable even if the states are not.
    let knows_report =
        open_state(&group_dir.join("state")).is_ok_and(|state| matches!(reader::gap(&state, id.term), Ok(Some(_))));
    ensure!(!knows_report, "--data-dir {shown}: this node has the rebuilt log: name the directory of a lost node");
    let catalog = open_state(&data_dir.join("groups/0/state")).ok();
    let name_of = |topic: TopicId| -> Option<String> {
        if let Some(name) = names.get(&topic.to_string()) {
            return Some(name.clone());
        }
        let catalog = catalog.as_ref()?;
        reader::topic_by_id(catalog, topic).ok()?.map(|row| row.name)
    };
    salvage::<anyhow::Error>(&RealDisk, &log_dir, (id.term, *last_index), |entry| {
        if entry.kind != EntryKind::Batches.to_byte() {
            return Ok(());
        }
        let index = entry.index;
        let view = EntryView::parse(entry.body).with_context(|| format!("log entry {} is corrupt", index.0))?;
        let batches: Vec<_> = DiscardedBatch::of_entry(index, &view).collect();
        let mut next = Some(LossCursor::default());
        while let Some(from) = next {
            let page = LostPage::decode(&batches, from)?;
            next = page.next;
            print(&describe_lost_page(page, &name_of))?;
        }
        Ok(())
    })
}

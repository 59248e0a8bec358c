//! Goal: data reported flushed survives a power loss at any moment, also during recovery, and the recovered state is
//! one that the log went through. Method: random scripts on a simulated disk against a model.

use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::common::*;
use duolog_commit_log::*;
use duolog_types::{FlushPolicy, LogIndex, Term};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Runs rounds of operations, each ended by a crash. `Err` describes the loss.
fn rounds(seed: u64, mutant: bool) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut history = History::new(seed);
    let disk = SimDisk::new();
    for round in 0..3 {
        disk.set_sync_does_nothing(mutant);
        let (log, _) = open_with(&disk, small()).map_err(|error| format!("round {round}: {error}"))?;
        history.check(&log).map_err(|error| format!("round {round}: {error}"))?;
        for _ in 0..random.random_range(1..25) {
            history.operate(&log).map_err(|error| error.to_string())?;
        }
        match random.random_range(0..4) {
            0 => disk.kill(),
            1 => {
                // Interrupt recovery itself with a power loss at a random operation.
                disk.power_loss(random.random());
                disk.crash_at_operation(random.random_range(0..14));
                drop(open_with(&disk, small()));
                disk.power_loss(random.random());
            }
            _ => disk.power_loss(random.random()),
        }
    }
    let (log, _) = open_with(&disk, small()).map_err(|error| format!("end: {error}"))?;
    history.check(&log)
}

#[test]
fn flushed_entries_survive() {
    // DUOLOG_SEEDS=20000 for a long run.
    let seeds = std::env::var("DUOLOG_SEEDS").map_or(400, |seeds| seeds.parse().expect("DUOLOG_SEEDS is a number"));
    for seed in 0..seeds {
        rounds(seed, false).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn the_checker_finds_a_disk_that_does_not_flush() {
    let found = (0..60).filter(|seed| rounds(*seed, true).is_err()).count();
    assert!(found > 30, "only {found} of 60 runs noticed that nothing was flushed");
}

#[test]
fn a_crash_at_any_operation_leaves_a_legal_state() {
    let script = |history: &mut History, disk: &SimDisk| -> Result<(), LogError> {
        let (log, _) = open_with(disk, small())?;
        for _ in 0..15 {
            history.operate(&log)?;
        }
        let next = history.now().next();
        log.flush_and_wait()?;
        delete_below(&log, next)?;
        log.close()
    };
    for seed in 0..4 {
        let disk = SimDisk::new();
        // Deletion removes entries that the model still has, so check only the entries that must remain.
        script(&mut History::new(seed), &disk).unwrap();
        let operations = disk.operations();
        for at in 0..operations + 2 {
            let mut history = History::new(seed);
            let disk = SimDisk::new();
            disk.crash_at_operation(at);
            let complete = script(&mut history, &disk).is_ok();
            if at % 3 == 0 {
                disk.kill();
            } else {
                disk.power_loss(at);
            }
            let context = format!("seed {seed}, crash at {at}");
            let (log, recovered) = open_with(&disk, small()).unwrap_or_else(|error| panic!("{context}: {error}"));
            let flushed = history.flushed.load(std::sync::atomic::Ordering::SeqCst).max(1);
            let legal = history.states[flushed - 1..].iter().any(|state| {
                let above = |index: &u64| state.purged.is_none_or(|(_, purged)| *index > purged.0);
                (state.last, state.purged, &state.vote) == (recovered.last, recovered.purged, &recovered.vote)
                    && state.entries.iter().filter(|(index, _)| above(index)).all(|(index, entry)| {
                        log.read_any(duolog_types::LogIndex(*index)).unwrap().as_ref() == Some(entry)
                    })
            });
            assert!(legal, "{context}, complete: {complete}");
            // The log remains usable.
            let next = recovered.last.map_or(0, |(_, index)| index.0 + 1);
            append_and_wait(&log, next..next + 3, 1000);
            drop(log);
            disk.power_loss(at);
            let (_, recovered) = open(&disk);
            assert_eq!(recovered.last.map(|(_, index)| index.0), Some(next + 2), "{context}");
        }
    }
}

/// Runs an action when the next segment leaves the chain.
#[derive(Default)]
struct AtRemoval(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl AtRemoval {
    fn at_next_removal(&self, act: impl FnOnce() + Send + 'static) {
        *self.0.lock().expect("no panic") = Some(Box::new(act));
    }

    fn is_done(&self) -> bool {
        self.0.lock().expect("no panic").is_none()
    }
}

impl DiskHook for AtRemoval {
    fn before_rename(&self, path: &Path) -> std::io::Result<()> {
        if path.extension().is_some_and(|end| end == "index") {
            let act = self.0.lock().expect("no panic").take();
            act.into_iter().for_each(|act| act());
        }
        Ok(())
    }
}

/// A log that flushes only on request.
fn with_hook(disk: &SimDisk) -> (CommitLog, Arc<AtRemoval>) {
    let hook = Arc::new(AtRemoval::default());
    let hooked = HookedDisk::new(Arc::new(disk.process()), hook.clone());
    let options = LogOptions { flush_delay_ms_max: 60_000, ..small() };
    let (log, _) =
        CommitLog::open(Arc::new(hooked), Path::new(DIR), options, Arc::new(NoopObserver)).expect("it opens");
    (log, hook)
}

/// Entries after a snapshot are truncated while earlier ones are archived. A power loss then reverts the
/// truncation.
#[test]
fn archiving_keeps_concurrently_truncated_segment() {
    for seed in 0..20 {
        let disk = SimDisk::new();
        let (log, hook) = with_hook(&disk);
        append_and_wait(&log, 0..300, 1);
        log.purge(LogIndex(149), Term(1));
        let cuts = log.clone();
        hook.at_next_removal(move || {
            cuts.truncate_after(Some(LogIndex(149))).expect("an open log");
            while cuts.segments().iter().any(|file| file.range.end > LogIndex(150)) {
                std::thread::yield_now();
            }
        });
        delete_below(&log, 150).expect("old segments");
        assert!(hook.is_done(), "it was cut");
        disk.power_loss(seed);
        let (_, recovered) = open(&disk);
        let (cut, whole) = ([149, 299].map(|index| Some((Term(1), LogIndex(index))))).into();
        assert!([cut, whole].contains(&recovered.last), "seed {seed}: {:?}", recovered.last);
    }
}

/// The next segment repeats a sealed segment's vote and purge mark, but may not be flushed yet.
#[test]
fn archiving_keeps_concurrently_sealed_segment() {
    for seed in 0..20 {
        let disk = SimDisk::new();
        let (log, hook) = with_hook(&disk);
        append_and_wait(&log, 0..300, 1);
        log.save_vote("vote".into(), Box::new(|saved| saved.expect("it is flushed")));
        // As after a snapshot, the log continues at a higher index.
        log.purge(LogIndex(500), Term(1));
        let appends = log.clone();
        hook.at_next_removal(move || {
            appends.append(vec![entry(501, 1, "new", FlushPolicy::WithinMs(60_000))], None).expect("an open log");
            while appends.segments().iter().all(|file| file.range.start != LogIndex(501)) {
                std::thread::yield_now();
            }
        });
        delete_below(&log, 501).expect("old segments");
        assert!(hook.is_done(), "it appended");
        disk.power_loss(seed);
        let (log, recovered) = open(&disk);
        assert_eq!(
            (log.vote(), recovered.purged),
            (Some("vote".into()), Some((Term(1), LogIndex(500)))),
            "seed {seed}"
        );
    }
}

//! Goal: after a kill at any moment, the directory holds the state at exactly one applied index, and resuming from it
//! gives the same state as a full replay.
//!
//! Method: a child process applies a sample log with tiny write buffers, so that memtables are flushed all the time. It
//! is killed with SIGKILL after a while; the parent opens the directory, compares, and starts the next child on it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use duolog_state::conformance::SampleLog;
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, state_hash};
use duolog_state_store::{RocksTables, StoreBudget};
use duolog_types::{LogIndex, Term};
use tempfile::TempDir;

const SEED: u64 = 77;
const DIRECTORY: &str = "DUOLOG_KILL_TEST_DIRECTORY";
const KILLS: usize = 20;

fn open(path: &Path) -> Machine<RocksTables> {
    // Barely more than the empty memtables take, so that a flush comes every few hundred entries.
    let budget = StoreBudget::new(512 << 10, 1 << 20);
    Machine::open(RocksTables::open(path, &budget).unwrap()).unwrap()
}

fn next_index(machine: &Machine<RocksTables>) -> usize {
    machine.applied().map_or(0, |applied| applied.index.0 as usize + 1)
}

fn write_entry(to: &mut impl Write, entry: &AppliedEntry) -> io::Result<()> {
    let header = [entry.index.0, entry.term.0, u64::from(entry.kind.to_byte()), entry.body.len() as u64];
    to.write_all(header.map(u64::to_be_bytes).as_flattened())?;
    to.write_all(&entry.body)
}

fn read_entry(from: &mut impl Read) -> AppliedEntry {
    let mut header = [[0_u8; 8]; 4];
    from.read_exact(header.as_flattened_mut()).unwrap();
    let [index, term, kind, length] = header.map(u64::from_be_bytes);
    let mut body = vec![0_u8; length as usize];
    from.read_exact(&mut body).unwrap();
    let kind = EntryKind::from_byte(kind as u8).unwrap();
    AppliedEntry { index: LogIndex(index), term: Term(term), kind, body: body.into() }
}

/// The child process, which applies its input and prints one line per run forever.
fn run_child(directory: &Path) -> ! {
    let mut machine = open(directory);
    let mut input = io::stdin().lock();
    loop {
        let run: Vec<AppliedEntry> = (0..5).map(|_| read_entry(&mut input)).collect();
        machine.apply(&run).unwrap();
        println!("applied {}", next_index(&machine));
    }
}

/// Lets a child apply `runs` runs of the rest of `log`, then kills it.
fn kill_after(directory: &Path, mut log: SampleLog, runs: usize) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["kill::a_kill_leaves_the_state_of_one_applied_index", "--exact", "--nocapture"])
        .env(DIRECTORY, directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    // The thread ends with the pipe.
    std::thread::spawn(move || log.try_for_each(|entry| write_entry(&mut input, &entry)));
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let applied = lines.map_while(Result::ok).filter(|line| line.contains("applied ")).take(runs).count();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(applied, runs, "the child exited early");
}

#[test]
fn a_kill_leaves_the_state_of_one_applied_index() {
    // The child is this test in another process.
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        run_child(Path::new(&directory));
    }
    let directory = TempDir::new().unwrap();
    let (mut positions, mut log) = (Vec::new(), SampleLog::new(SEED));
    let mut replay = Machine::open(MemoryTables::new()).unwrap();
    for kill in 0..KILLS {
        kill_after(directory.path(), log.clone(), 97 + 61 * (kill % 7));
        let machine = open(directory.path());
        let next = next_index(&machine);
        while replay.applied().map_or(0, |applied| applied.index.0 as usize + 1) < next {
            replay.apply(&[log.next().unwrap()]).unwrap();
        }
        let found = machine.tables().snapshot().state_hash().unwrap();
        assert_eq!(found, (replay.applied(), state_hash(replay.tables()).unwrap()), "kill {kill} at {next}");
        assert_eq!(machine.tables().durable_applied().unwrap(), machine.applied());
        positions.push(next);
    }
    assert!(positions.is_sorted(), "the durable position never decreases: {positions:?}");
    positions.dedup();
    assert!(positions.len() > KILLS / 2, "most kills found a newer flush: {positions:?}");
}

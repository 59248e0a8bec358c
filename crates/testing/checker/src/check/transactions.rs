//! Kafka transactions are atomic, isolated and fenced, and none stays open.
//!
//! A transaction with an acknowledged commit must be complete in the final read. One whose commit was requested without
//! an acknowledgement may be complete or absent. Every other transaction must be absent.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Findings;
use crate::history::transactions::{Posting, Reader, TransactionEvent};
use crate::history::{Event, History, PartitionKey};

/// A run with fewer acknowledged commits is inconclusive.
const COMMITS_MIN: u64 = 10;

/// Statistics of the Kafka transactions of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TransactionCounts {
    pub began: u64,
    /// Acknowledged commits.
    pub committed: u64,
    /// Acknowledged aborts.
    pub aborted: u64,
    /// Commits that were requested but not acknowledged, without those of fenced producers.
    pub unknown: u64,
    /// Transactions that a fenced producer continued.
    pub fenced: u64,
    /// Records that committed readers received before the final read.
    pub read: u64,
}

/// The state of a transaction, as its producer observed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Fenced,
    Committing,
    Committed,
    Aborted,
}

/// A record's offset and value.
type Record = (i64, Posting);

#[derive(Default)]
struct View<'a> {
    transactions: BTreeMap<u64, (State, &'a [Posting])>,
    reads: BTreeMap<(Reader, PartitionKey), Vec<Record>>,
    stable_offsets: BTreeMap<PartitionKey, i64>,
    final_offsets: BTreeMap<u32, i64>,
    /// Accounts that the final read covers to their high watermark.
    complete: BTreeSet<PartitionKey>,
}

pub fn check(history: &History, findings: &mut Findings) {
    let mut view = View::default();
    let mut has_run = false;
    for event in &history.events {
        if let Event::Transaction(event) = event {
            view.take(event, findings);
            has_run = true;
        }
    }
    if !has_run {
        return;
    }
    findings.transactions = view.counts();
    let committed = findings.transactions.committed;
    if committed < COMMITS_MIN {
        findings.inconclusive.push(format!("only {committed} Kafka transactions were committed"));
    }
    // The other checks would report each record behind an open transaction as lost.
    if view.check_ended(findings) {
        view.check_atomic(findings);
        view.check_total(findings);
        view.check_exactly_once(findings);
        view.check_readers(findings);
    }
}

impl<'a> View<'a> {
    /// Adds an event, and checks what depends on the order of the events.
    fn take(&mut self, event: &'a TransactionEvent, findings: &mut Findings) {
        match *event {
            TransactionEvent::Began { transaction, ref postings, .. } => {
                self.transactions.insert(transaction, (State::Open, postings));
            }
            TransactionEvent::Fenced { transaction, .. } => self.set(transaction, State::Fenced),
            TransactionEvent::Committing { transaction, .. } => self.set(transaction, State::Committing),
            TransactionEvent::Aborted { transaction, .. } => self.set(transaction, State::Aborted),
            TransactionEvent::Committed { time_ms, transaction } => {
                if let Some((State::Fenced, _)) = self.transactions.get(&transaction) {
                    let text = format!("at {time_ms} ms a fenced producer committed transaction {transaction}");
                    findings.of_cluster("transaction_fencing", text);
                }
                self.set(transaction, State::Committed);
            }
            TransactionEvent::Read { time_ms, reader, account, offset, posting } => {
                if let Some((property, what)) = self.forbidden(account, posting) {
                    let text =
                        format!("at {time_ms} ms {reader:?} read {what} at {offset} of {account:?}: {posting:?}");
                    findings.of_cluster(property, text);
                }
                self.reads.entry((reader, account)).or_default().extend(posting.map(|posting| (offset, posting)));
            }
            TransactionEvent::StableOffset { time_ms, account, offset } => {
                if let Some(before) = self.stable_offsets.insert(account, offset).filter(|before| *before > offset) {
                    let text = format!("at {time_ms} ms that of {account:?} went from {before} back to {offset}");
                    findings.of_cluster("last_stable_offset", text);
                }
            }
            TransactionEvent::WorkerEnded { worker, has_recovered } => {
                if !has_recovered {
                    let text = format!("worker {worker} could not commit after the faults");
                    findings.of_cluster("transaction_liveness", text);
                }
            }
            TransactionEvent::FinalOffset { worker, offset } => {
                self.final_offsets.insert(worker, offset);
            }
            TransactionEvent::FinalEnd { account, last_stable_offset, high_watermark } => {
                if last_stable_offset < high_watermark {
                    let text = format!("{account:?} is stable to {last_stable_offset}, but ends at {high_watermark}");
                    findings.of_cluster("transaction_liveness", text);
                } else {
                    self.complete.insert(account);
                }
            }
        }
    }

    /// A fenced transaction stays fenced.
    fn set(&mut self, transaction: u64, next: State) {
        if let Some((state, _)) = self.transactions.get_mut(&transaction).filter(|(state, _)| *state != State::Fenced) {
            *state = next;
        }
    }

    /// The property that a committed reader violates if it gets this record now, and a description of the record.
    fn forbidden(&self, account: PartitionKey, posting: Option<Posting>) -> Option<(&'static str, &'static str)> {
        let state = posting.filter(|posting| posting.account == account).and_then(|posting| {
            let (state, postings) = self.transactions.get(&posting.transaction)?;
            postings.contains(&posting).then_some(*state)
        });
        match state {
            None => Some(("transaction_isolation", "a record that nobody sent there")),
            Some(State::Open) => Some(("transaction_isolation", "a record whose commit was not requested")),
            Some(State::Aborted) => Some(("transaction_isolation", "an aborted record")),
            Some(State::Fenced) => Some(("transaction_fencing", "a record of a fenced producer")),
            Some(State::Committing | State::Committed) => None,
        }
    }

    fn counts(&self) -> TransactionCounts {
        let count = |target| self.transactions.values().filter(|(state, _)| *state == target).count() as u64;
        let followers = self.reads.iter().filter(|((reader, _), _)| *reader != Reader::Final);
        TransactionCounts {
            began: self.transactions.len() as u64,
            committed: count(State::Committed),
            aborted: count(State::Aborted),
            unknown: count(State::Committing),
            fenced: count(State::Fenced),
            read: followers.map(|(_, records)| records.len() as u64).sum(),
        }
    }

    fn final_postings(&self) -> impl Iterator<Item = &Posting> {
        let finals = self.reads.iter().filter(|((reader, _), _)| *reader == Reader::Final);
        finals.flat_map(|(_, records)| records).map(|(_, posting)| posting)
    }

    /// Returns whether all accounts and offsets are stable and were read.
    fn check_ended(&self, findings: &mut Findings) -> bool {
        let mut missing = BTreeSet::new();
        for Posting { worker, account, .. } in self.transactions.values().flat_map(|(_, postings)| *postings) {
            if !self.complete.contains(account) {
                missing.insert(format!("{account:?} could not be read to its end"));
            }
            if !self.final_offsets.contains_key(worker) {
                missing.insert(format!("the offset of worker {worker} did not become stable"));
            }
        }
        let has_ended = missing.is_empty();
        for text in missing {
            findings.of_cluster("transaction_liveness", text);
        }
        has_ended
    }

    fn check_atomic(&self, findings: &mut Findings) {
        let mut copies: BTreeMap<&Posting, usize> = BTreeMap::new();
        for posting in self.final_postings() {
            *copies.entry(posting).or_default() += 1;
        }
        for (transaction, (state, postings)) in &self.transactions {
            let found: Vec<usize> = postings.iter().map(|posting| copies.get(posting).copied().unwrap_or(0)).collect();
            let all_are = |count| found.iter().all(|copies| *copies == count);
            let may_be_absent = *state != State::Committed;
            if !(all_are(1) || may_be_absent && all_are(0)) {
                let text = format!("transaction {transaction} ({state:?}) has {found:?} copies of {postings:?}");
                findings.of_cluster("transaction_atomicity", text);
            }
        }
    }

    fn check_total(&self, findings: &mut Findings) {
        let total: i64 = self.final_postings().map(|posting| posting.amount).sum();
        if total != 0 {
            findings.of_cluster("account_total", format!("the transfers changed the total by {total}"));
        }
    }

    /// Exactly the inputs below the committed offset are transformed, each once.
    fn check_exactly_once(&self, findings: &mut Findings) {
        for (&worker, &committed) in &self.final_offsets {
            let mut transfers: BTreeMap<i64, usize> = (0..committed).map(|input| (input, 0)).collect();
            let debits = self.final_postings().filter(|posting| posting.worker == worker && posting.amount < 0);
            for input in debits.filter_map(|posting| posting.input) {
                *transfers.entry(input).or_default() += 1;
            }
            for (input, count) in transfers.into_iter().filter(|(input, count)| *count != 1 || *input >= committed) {
                let text = format!("worker {worker} has {count} transfers for input {input}, and offset {committed}");
                findings.of_cluster("exactly_once", text);
            }
        }
    }

    /// Readers got only what the final read has. Those that follow an account skipped and repeated nothing.
    fn check_readers(&self, findings: &mut Findings) {
        for (&(reader, account), records) in &self.reads {
            let last = self.reads.get(&(Reader::Final, account)).map_or(&[][..], Vec::as_slice);
            let is_wrong = |(at, record): &(usize, &Record)| match reader {
                Reader::Pop => last.binary_search(record).is_err(),
                Reader::Fetch | Reader::Pull | Reader::Final => last.get(*at) != Some(*record),
            };
            if let Some((_, (offset, posting))) = records.iter().enumerate().find(is_wrong) {
                let text = format!("{reader:?} differs from the final read at {offset} of {account:?}: {posting:?}");
                findings.of_cluster("transaction_reads", text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture;
    use TransactionEvent::*;

    const ACCOUNTS: [PartitionKey; 2] =
        [PartitionKey { topic: 0, partition: 0 }, PartitionKey { topic: 1, partition: 0 }];
    /// The transaction that each test adds. It transforms the input with this offset.
    const LAST: u64 = COMMITS_MIN;
    const COMMITTING: TransactionEvent = Committing { time_ms: 0, transaction: LAST };
    const COMMITTED: TransactionEvent = Committed { time_ms: 0, transaction: LAST };
    const ABORTED: TransactionEvent = Aborted { time_ms: 0, transaction: LAST };
    const FENCED: TransactionEvent = Fenced { time_ms: 0, transaction: LAST };

    fn postings(transaction: u64) -> Vec<Posting> {
        let input = transaction as i64;
        Posting::of_transaction(transaction, 0, input..input + 1, &ACCOUNTS)
    }

    /// A read of the debit (0) or the credit (1) of a transaction.
    fn read(reader: Reader, transaction: u64, side: usize) -> TransactionEvent {
        let posting = postings(transaction)[side];
        Read { time_ms: 0, reader, account: posting.account, offset: transaction as i64, posting: Some(posting) }
    }

    /// The last transaction is complete in the final read and in the offsets.
    fn visible() -> Vec<TransactionEvent> {
        let offset = FinalOffset { worker: 0, offset: LAST as i64 + 1 };
        vec![read(Reader::Final, LAST, 0), read(Reader::Final, LAST, 1), offset]
    }

    /// Committed transactions and their final read, and then the start of the last transaction.
    fn before() -> Vec<TransactionEvent> {
        let mut events = Vec::new();
        for transaction in 0..LAST {
            events.push(Began { time_ms: 0, transaction, postings: postings(transaction) });
            events.extend([Committing { time_ms: 0, transaction }, Committed { time_ms: 0, transaction }]);
            events.extend([read(Reader::Final, transaction, 0), read(Reader::Final, transaction, 1)]);
        }
        events.extend(ACCOUNTS.map(|account| FinalEnd { account, last_stable_offset: 20, high_watermark: 20 }));
        events.push(FinalOffset { worker: 0, offset: LAST as i64 });
        events.push(Began { time_ms: 0, transaction: LAST, postings: postings(LAST) });
        events
    }

    fn findings_of(events: Vec<TransactionEvent>) -> Findings {
        let history = History { events: events.into_iter().map(Event::Transaction).collect(), ..fixture::clean() };
        let mut file = Vec::new();
        history.write(&mut file).expect("write to memory");
        let mut findings = Findings::default();
        check(&History::read(&file[..]).expect("read back"), &mut findings);
        findings
    }

    #[track_caller]
    fn assert_violates(parts: &[&[TransactionEvent]], expected: &[&str]) {
        let findings = findings_of([before(), parts.concat()].concat());
        let found: BTreeSet<&str> = findings.violations.iter().map(|violation| violation.property).collect();
        assert_eq!(Vec::from_iter(found), expected, "{:?}", findings.violations);
        assert_eq!(findings.inconclusive, [""; 0]);
    }

    #[test]
    fn legal_outcomes_pass() {
        assert_violates(&[], &[]);
        assert_violates(&[&[ABORTED]], &[]);
        assert_violates(&[&[FENCED, COMMITTING]], &[]);
        assert_violates(&[&[COMMITTING]], &[]);
        assert_violates(&[&[COMMITTING], &visible()], &[]);
        assert_violates(&[&[COMMITTING, COMMITTED], &visible()], &[]);
        assert_violates(&[&[read(Reader::Fetch, 0, 0), read(Reader::Pop, 5, 0), read(Reader::Pop, 5, 0)]], &[]);
    }

    #[test]
    fn a_lost_commit_is_found() {
        assert_violates(&[&[COMMITTING, COMMITTED]], &["transaction_atomicity"]);
    }

    #[test]
    fn a_missing_or_repeated_record_is_found() {
        let (credit, expected) = (read(Reader::Final, LAST, 1), ["account_total", "transaction_atomicity"]);
        assert_violates(&[&[COMMITTING, credit.clone()]], &expected);
        assert_violates(&[&[COMMITTING], &visible(), &[credit]], &expected);
    }

    #[test]
    fn offsets_that_differ_from_the_records_are_found() {
        assert_violates(&[&[COMMITTING], &visible()[..2]], &["exactly_once"]);
        assert_violates(&[&[COMMITTING], &visible()[2..]], &["exactly_once"]);
    }

    #[test]
    fn an_input_that_is_transformed_twice_is_found() {
        let (transaction, postings) = (99, Posting::of_transaction(99, 0, 0..1, &ACCOUNTS));
        let read = |&posting: &Posting| Read {
            time_ms: 0,
            reader: Reader::Final,
            account: posting.account,
            offset: 15,
            posting: Some(posting),
        };
        let reads: Vec<_> = postings.iter().map(read).collect();
        let began = Began { time_ms: 0, transaction, postings };
        assert_violates(&[&[began, Committing { time_ms: 0, transaction }], &reads], &["exactly_once"]);
    }

    #[test]
    fn an_aborted_open_or_foreign_record_is_found() {
        let expected = ["transaction_isolation"];
        assert_violates(&[&[ABORTED], &visible()], &expected);
        assert_violates(&[&[read(Reader::Pop, LAST, 0), COMMITTING, COMMITTED], &visible()], &expected);
        let marker = Read { time_ms: 0, reader: Reader::Pull, account: ACCOUNTS[0], offset: 0, posting: None };
        assert_violates(&[&[marker]], &expected);
    }

    #[test]
    fn a_fenced_producer_that_adds_something_is_found() {
        assert_violates(&[&[FENCED, COMMITTING, COMMITTED]], &["transaction_fencing"]);
        assert_violates(&[&[FENCED, COMMITTING], &visible()], &["transaction_fencing"]);
    }

    #[test]
    fn a_reader_that_differs_from_the_final_read_is_found() {
        assert_violates(&[&[COMMITTING, read(Reader::Pop, LAST, 0)]], &["transaction_reads"]);
        assert_violates(&[&[read(Reader::Pull, 1, 0)]], &["transaction_reads"]);
    }

    #[test]
    fn a_last_stable_offset_that_goes_back_is_found() {
        let stable = |offset| StableOffset { time_ms: 0, account: ACCOUNTS[0], offset };
        assert_violates(&[&[stable(4), stable(4), stable(5)]], &[]);
        assert_violates(&[&[stable(5), stable(4)]], &["last_stable_offset"]);
    }

    #[test]
    fn a_transaction_that_stays_open_is_found() {
        let expected = ["transaction_liveness"];
        assert_violates(&[&[FinalEnd { account: ACCOUNTS[0], last_stable_offset: 19, high_watermark: 20 }]], &expected);
        assert_violates(&[&[WorkerEnded { worker: 0, has_recovered: false }]], &expected);
        let postings = Posting::of_transaction(99, 1, 0..1, &ACCOUNTS);
        assert_violates(&[&[Began { time_ms: 0, transaction: 99, postings }]], &expected);
    }

    #[test]
    fn too_few_commits_are_inconclusive() {
        let mut events = before();
        events.retain(|event| !matches!(event, Committed { transaction: 0, .. }));
        assert_eq!(findings_of(events).inconclusive, ["only 9 Kafka transactions were committed"]);
    }
}

//! The generations of a data directory, which reveal that it was replaced by an older copy.
//!
//! ```text
//!   run a: 1 2 3 │ 4 5     run b: 6 7      a peer remembers b:7
//!                └─ copy ─ run c: 4 5 6 7 8    contains a:3, but neither a:5 nor b:7
//! ```
//!
//! A run is the life of one process. Invariant: a generation is on its node's disk before any peer learns of it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Number of runs that a history keeps.
const RUNS_MAX: usize = 16;

/// A point in the life of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// The random id of the run that reached it.
    pub run: u64,
    /// Ascends across runs.
    pub number: u64,
}

impl Generation {
    /// The inverse of `Display`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (run, number) = text.split_once(':')?;
        Some(Self { run: run.parse().ok()?, number: number.parse().ok()? })
    }

    /// Whether a run that began at `start` cannot contain this generation.
    pub(crate) fn is_missing_from_run(self, start: Self) -> bool {
        self.run != start.run && self.number > start.number
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.run, self.number)
    }
}

/// The last generation of each recent run of a data directory, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct History(pub Vec<Generation>);

impl History {
    /// The number of the current generation; 0 before the first.
    pub(crate) fn number(&self) -> u64 {
        self.0.last().map_or(0, |last| last.number)
    }

    /// Begins the next generation.
    pub(crate) fn advance(&mut self, run: u64) {
        let number = self.number() + 1;
        self.0.pop_if(|last| last.run == run);
        self.0.push(Generation { run, number });
        if self.0.len() > RUNS_MAX {
            self.0.remove(0);
        }
    }

    /// Whether the directory has passed through a generation. One that may belong to a forgotten run counts.
    pub fn contains(&self, generation: Generation) -> bool {
        match self.0.iter().position(|last| last.number >= generation.number) {
            None => false,
            Some(0) if self.0.len() == RUNS_MAX => true,
            Some(position) => self.0[position].run == generation.run,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One generation per item, in that run.
    fn history(runs: impl IntoIterator<Item = u64>) -> History {
        let mut history = History::default();
        runs.into_iter().for_each(|run| history.advance(run));
        history
    }

    #[test]
    fn copy_never_contains_later_generations_of_its_original() {
        let original = [1, 1, 1, 2, 2, 3];
        for copied in 0..=original.len() {
            for continued in 0..10 {
                let copy = history(original[..copied].iter().copied().chain(std::iter::repeat_n(9, continued)));
                for (run, number) in original.into_iter().zip(1..) {
                    let generation = Generation { run, number };
                    let is_copied = number <= copied as u64;
                    assert_eq!(copy.contains(generation), is_copied, "{generation} in {copy:?}");
                    let start = Generation { run: 9, number: copied as u64 };
                    assert_eq!(generation.is_missing_from_run(start), !is_copied, "{generation} after {start}");
                }
            }
        }
    }

    #[test]
    fn forgotten_runs_are_contained() {
        let long = history(1..=100);
        assert_eq!(long.0.len(), RUNS_MAX);
        assert!((1..=100).all(|number| long.contains(Generation { run: number, number })));
        assert!(!long.contains(Generation { run: 100, number: 101 }));
        assert!(!long.contains(Generation { run: 7, number: 99 }));
    }
}

//! The core of the `simple` assignor: members with the same topics share their partitions.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::consumer_group::Partitions;
use duolog_types::TopicPartition;

/// Adjusts the previous shares, which MUST be subsets of `partitions`. As in Kafka, each partition then has
/// `members / partitions` members, rounded up, and the sizes of two shares differ by at most one.
pub(super) fn spread(partitions: &Partitions, previous: Vec<Partitions>) -> Vec<Partitions> {
    let mut holders: BTreeMap<TopicPartition, Vec<usize>> = partitions.iter().map(|at| (*at, Vec::new())).collect();
    for (member, share) in previous.iter().enumerate() {
        for at in share {
            holders.entry(*at).or_default().push(member);
        }
    }
    let wanted = previous.len().div_ceil(partitions.len().max(1));
    let mut shares = Shares { by_size: previous.iter().map(Partitions::len).zip(0..).collect(), of: previous };
    for (at, members) in &mut holders {
        members.sort_by_key(|member| shares.of[*member].len());
        for member in members.iter().skip(wanted) {
            shares.change(*member, |share| share.remove(at));
        }
    }
    for (at, members) in &holders {
        let others = shares.by_size.iter().map(|(_, member)| *member).filter(|member| !shares.of[*member].contains(at));
        let added: Vec<usize> = others.take(wanted.saturating_sub(members.len())).collect();
        for member in added {
            shares.change(member, |share| share.insert(*at));
        }
    }
    while let Some((donor, receiver, at)) = shares.next_move() {
        shares.change(donor, |share| share.remove(&at));
        shares.change(receiver, |share| share.insert(at));
    }
    shares.of
}

struct Shares {
    /// By member index.
    of: Vec<Partitions>,
    /// The size and member index of every share.
    by_size: BTreeSet<(usize, usize)>,
}

impl Shares {
    fn change(&mut self, member: usize, change: impl FnOnce(&mut Partitions) -> bool) {
        self.by_size.remove(&(self.of[member].len(), member));
        change(&mut self.of[member]);
        self.by_size.insert((self.of[member].len(), member));
    }

    /// A move from the largest share to the smallest, unless they are balanced.
    fn next_move(&self) -> Option<(usize, usize, TopicPartition)> {
        let &(least, receiver) = self.by_size.first()?;
        let &(most, donor) = self.by_size.last()?;
        let at = self.of[donor].iter().find(|at| !self.of[receiver].contains(at))?;
        (least + 2 <= most).then_some((donor, receiver, *at))
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::*;

    #[test]
    fn shares_stay_complete_balanced_and_sticky_while_members_come_and_go() {
        for count in 1..=12 {
            let all: Partitions =
                (0..count).map(|partition| TopicPartition { topic: TopicId([1; 16]), partition }).collect();
            let mut shares = Vec::new();
            for members in (1..=17_usize).chain((1..17).rev()).chain([30, 2]) {
                let is_one_more = members == shares.len() + 1;
                shares.resize(members, Partitions::new());
                let before = shares.clone();
                shares = spread(&all, shares);
                for at in &all {
                    assert_eq!(shares.iter().filter(|share| share.contains(at)).count(), members.div_ceil(all.len()));
                }
                let least = shares.iter().map(Partitions::len).min().unwrap();
                assert!(least > 0 && shares.iter().all(|share| share.len() <= least + 1), "{shares:?}");
                assert_eq!(spread(&all, shares.clone()), shares);
                if is_one_more && members <= all.len() {
                    assert!(shares[..members - 1].iter().zip(&before).all(|(now, before)| now.is_subset(before)));
                }
            }
        }
    }
}

//! A tournament tree that tracks the best node without a scan for each task.
//!
//! A change to one node replays only its path to the root. A change to a group affects only
//! comparisons across its boundary. Groups are contiguous, so those lie on the paths from its two
//! ends.

use std::cmp::Ordering;

use super::rank::Spread;

/// Orders nodes by their groups' task counts, then by their own key, then by index.
#[derive(Debug)]
pub(crate) struct Tournament<K> {
    spread: Spread,
    /// Each node's key; a node without one is excluded.
    keys: Vec<Option<K>>,
    /// Entry `n` is the winner of entries `2n` and `2n + 1`. The second half holds the leaves.
    winners: Vec<Option<usize>>,
    /// How a winner compares to a loser.
    winning: Ordering,
}

impl<K: Ord + Copy> Tournament<K> {
    pub(crate) fn new(spread: Spread, keys: Vec<Option<K>>, winning: Ordering) -> Self {
        let half = keys.len().next_power_of_two();
        let mut winners = vec![None; 2 * half];
        for (winner, index) in winners[half..].iter_mut().zip(&spread.grouping.order) {
            *winner = keys[*index].map(|_| *index);
        }
        let mut tournament = Self { spread, keys, winners, winning };
        (1..half).rev().for_each(|pair| tournament.decide(pair));
        tournament
    }

    /// The best node and its key.
    pub(crate) fn winner(&self) -> Option<(usize, K)> {
        let index = self.winners[1]?;
        Some((index, self.keys[index]?))
    }

    /// Updates a node's key, or excludes the node.
    pub(crate) fn set(&mut self, index: usize, key: Option<K>) {
        let (half, position) = (self.winners.len() / 2, self.spread.grouping.positions[index]);
        (self.keys[index], self.winners[half + position]) = (key, key.map(|_| index));
        self.decide_above(position);
    }

    /// Adds a task to (1) or removes one from (-1) a node's groups.
    pub(crate) fn count(&mut self, index: usize, step: i32) {
        self.spread.count(index, step);
        let grouping = self.spread.grouping.clone();
        for position in grouping.of(index).iter().flat_map(|group| grouping.bounds[*group]) {
            self.decide_above(position);
        }
    }

    fn decide_above(&mut self, position: usize) {
        let mut pair = self.winners.len() / 2 + position;
        while pair > 1 {
            pair /= 2;
            self.decide(pair);
        }
    }

    fn decide(&mut self, pair: usize) {
        self.winners[pair] = match (self.winners[2 * pair], self.winners[2 * pair + 1]) {
            (Some(one), Some(other)) => {
                let order = self.spread.compare(one, other, |index| &self.keys[index]);
                Some(if order == self.winning { one } else { other })
            }
            (one, other) => one.or(other),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bramble_cluster::{Placement, SpreadPreference};
    use proptest::{collection::vec, option};

    use super::*;
    use crate::{scheduler::rank, view::View, world::World};

    proptest::proptest! {
        #[test]
        fn the_winner_matches_a_linear_scan(
            labels in vec([0..3_u8, 0..3, 0..2], 1..20),
            levels in 0..=3_usize,
            changes in vec((0..20_usize, -1..=1, option::of(0..3_u8)), 0..60),
            is_least: bool,
        ) {
            let mut world = World::new(labels.len() as u128);
            for (index, labels) in (1..).zip(&labels) {
                let labels = labels.iter().enumerate().map(|(at, it)| (at.to_string(), it.to_string()));
                world.change_node(index, |spec| spec.labels.extend(labels));
            }
            let by = |level| SpreadPreference { attribute: format!("node.labels.{level}") };
            let placement = Placement { preferences: (0..levels).map(by).collect(), ..Placement::default() };
            let view = View::new(&world.state, &world.sessions, &BTreeMap::new(), world.now);
            let (mut claims, mut keys) = (vec![1_u32; labels.len()], vec![Some(1); labels.len()]);
            let winning = if is_least { Ordering::Less } else { Ordering::Greater };
            let spread = rank::spread(&view, &placement, &claims);
            let mut tournament = Tournament::new(spread, keys.clone(), winning);
            for (index, step, key) in changes {
                let index = index % labels.len();
                if let Some(count) = claims[index].checked_add_signed(step).filter(|_| step != 0) {
                    claims[index] = count;
                    tournament.count(index, step);
                } else {
                    keys[index] = key;
                    tournament.set(index, key);
                }
                let tasks = |index: usize, level| -> u32 {
                    let all = labels.iter().zip(&claims);
                    all.filter(|(it, _)| it[..=level] == labels[index][..=level]).map(|it| it.1).sum()
                };
                let all = (0..labels.len()).filter_map(|index| {
                    Some((Vec::from_iter((0..levels).map(|it| tasks(index, it))), keys[index]?, index))
                });
                let first = if is_least { all.min() } else { all.max() };
                assert_eq!(tournament.winner(), first.map(|(_, key, index)| (index, key)));
            }
        }
    }
}

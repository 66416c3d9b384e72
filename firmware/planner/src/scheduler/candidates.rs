//! The boards that can take the tasks of a service, the best one first, without a look at each of them for
//! each task.
//!
//! While a plan is made, boards are given tasks and lose none. So a board never gets better or fit again: what
//! was known of it last is good enough to sort by, and is looked up anew when it comes to the front.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
};

use bramble_cluster::{Service, Slot, TaskSpec};

use super::{
    is_fit,
    rank::{OwnKey, own_key},
    task_counts::{TaskCounts, do_slots_matter},
};
use crate::view::Board;

/// Those for one specification.
#[derive(Debug)]
pub(super) struct Candidates<'a> {
    spec: &'a TaskSpec,
    best_first: BinaryHeap<Reverse<(OwnKey, usize)>>,
}

impl<'a> Candidates<'a> {
    /// Whether one slot's boards are any other's, and a board's rank depends on that board alone.
    pub(super) fn are_enough_for(spec: &TaskSpec) -> bool {
        spec.placement.preferences.is_empty() && !do_slots_matter(spec)
    }

    pub(super) fn new(spec: &'a TaskSpec, boards: &[Board<'_>], task_counts: &TaskCounts) -> Self {
        let key = |index| Reverse((own_key(index, boards, task_counts), index));
        Self { spec, best_first: (0..boards.len()).map(key).collect() }
    }

    pub(super) fn are_for(&self, spec: &TaskSpec) -> bool {
        std::ptr::eq(self.spec, spec) || self.spec == spec
    }

    /// The best board for one more task.
    pub(super) fn best(
        &mut self,
        boards: &[Board<'_>],
        service: &Service,
        slot: Slot,
        task_counts: &TaskCounts,
    ) -> Option<usize> {
        loop {
            let mut first = self.best_first.peek_mut()?;
            let index = first.0.1;
            if !is_fit(&boards[index], service, self.spec, slot, task_counts.alive(index)) {
                PeekMut::pop(first);
                continue;
            }
            let key = own_key(index, boards, task_counts);
            if first.0.0 == key {
                return Some(index);
            }
            first.0.0 = key;
        }
    }
}

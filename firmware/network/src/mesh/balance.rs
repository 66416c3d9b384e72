//! Assigns a frontend's load balancer buckets (slots) to its backends.

use std::collections::BTreeMap;

/// Divides evenly among one to six, ten or twelve backends.
const SLOTS: usize = 60;
/// Above the replica limit, and small enough for the 64 KiB of a netlink attribute.
const MAX_SLOTS: usize = 20 * SLOTS;

/// The slot count for this many backends. It grows in steps, because a change rewrites a rule.
pub(super) fn slot_count(targets: usize) -> usize {
    targets.next_multiple_of(SLOTS).clamp(SLOTS, MAX_SLOTS)
}

/// Divides the slots evenly among the backends, give or take one, and moves as few as possible.
/// Beyond [`MAX_SLOTS`] backends, `offset` selects which ones are used.
pub(super) fn share<T: Copy + Ord>(before: &[T], targets: &[T], offset: usize) -> Vec<T> {
    if targets.is_empty() {
        return Vec::new();
    }
    let (chosen, total) = (choose(targets, offset), slot_count(targets.len()));
    // The kernel scales a client's hash to the slot count, so clients keep their relative position.
    let before: Vec<T> =
        (0..total).filter_map(|slot| before.get(slot * before.len() / total).copied()).collect();
    let counts = counts(&before);
    let held = |target: &T| counts.get(target).copied().unwrap_or(0);
    // The remainder goes to the backends that already have the most slots.
    let mut quotas: Vec<(T, usize)> = chosen.iter().map(|target| (*target, held(target))).collect();
    quotas.sort_by_key(|(target, held)| (std::cmp::Reverse(*held), *target));
    let (base, remainder) = (total / chosen.len(), total % chosen.len());
    let mut unfilled = BTreeMap::new();
    for (index, (target, _)) in quotas.iter().enumerate() {
        *unfilled.entry(*target).or_insert(0_usize) += base + usize::from(index < remainder);
    }
    let mut slots: Vec<Option<T>> = vec![None; total];
    for (slot, target) in slots.iter_mut().zip(&before) {
        if let Some(quota) = unfilled.get_mut(target).filter(|quota| **quota > 0) {
            *quota -= 1;
            *slot = Some(*target);
        }
    }
    for (target, quota) in &mut quotas {
        *quota = unfilled.remove(&*target).unwrap_or(0);
    }
    let round = |round| quotas.iter().filter(move |(_, count)| *count > round);
    let mut unassigned = (0..total).flat_map(round).map(|(target, _)| *target);
    slots.into_iter().filter_map(|slot| slot.or_else(|| unassigned.next())).collect()
}

/// Like [`share`], but restores round-robin order when a backend is added. A replacement gets
/// exactly its predecessor's slots.
pub(super) fn round_robin<T: Copy + Ord>(before: &[T], targets: &[T], offset: usize) -> Vec<T> {
    let mut free = choose(targets, offset);
    let (held, total) = (counts(before), slot_count(targets.len()));
    if before.len() == total && free.iter().all(|target| held.contains_key(target)) {
        return share(before, targets, offset);
    }
    let count = free.len();
    let retain = |position: usize| {
        let holder = before.get(position)?;
        let has_all = before[position..].iter().step_by(count).all(|other| other == holder);
        let index = free.iter().position(|target| has_all && target == holder)?;
        Some(free.remove(index))
    };
    let retained: Vec<Option<T>> = (0..count).map(retain).collect();
    let round: Vec<T> =
        retained.into_iter().filter_map(|retained| retained.or_else(|| free.pop())).collect();
    round.into_iter().cycle().take(total).collect()
}

fn counts<T: Copy + Ord>(slots: &[T]) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for target in slots {
        *counts.entry(*target).or_default() += 1;
    }
    counts
}

fn choose<T: Copy>(targets: &[T], offset: usize) -> Vec<T> {
    (0..targets.len().min(MAX_SLOTS))
        .map(|index| targets[(offset + index) % targets.len()])
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, prop_assert, prop_assert_eq, proptest};

    use super::{SLOTS, counts, round_robin, share, slot_count};

    proptest! {
        #[test]
        fn slots_are_balanced_and_few_move(
            before in prop::collection::btree_set(0_u8..90, 1..80),
            after in prop::collection::btree_set(0_u8..90, 1..80),
            has_affinity: bool,
        ) {
            let share = if has_affinity { share::<u8> } else { round_robin };
            let (before, after): (Vec<u8>, Vec<u8>) =
                (before.into_iter().collect(), after.into_iter().collect());
            let old = share(&[], &before, 3);
            let new = share(&old, &after, 3);
            prop_assert_eq!(new.len(), slot_count(after.len()));
            let counts = counts(&new);
            prop_assert_eq!(counts.len(), after.len());
            prop_assert!(counts.keys().all(|target| after.contains(target)));
            let (min, max) = (counts.values().min(), counts.values().max());
            prop_assert!(max.zip(min).is_some_and(|(max, min)| max - min <= 1));
            prop_assert_eq!(share(&new, &after, 3), new);
        }
    }

    #[test]
    fn backends_rotate_and_a_replacement_inherits_its_position() {
        let five = round_robin(&round_robin(&[], &[1_u8], 0), &[1, 2, 3, 4, 5], 0);
        assert!(five.windows(5).all(|round| counts(round).len() == 5), "{five:?}");
        let four = round_robin(&five, &[1, 2, 4, 5], 0);
        assert!(five.iter().zip(&four).all(|(old, new)| old == new || *old == 3));
        let expected: Vec<u8> = five.iter().map(|it| if *it == 3 { 6 } else { *it }).collect();
        assert_eq!(round_robin(&four, &[1, 2, 4, 5, 6], 0), expected);
    }

    #[test]
    fn replacing_a_backend_moves_only_its_slots() {
        let old = share(&[], &[1_u8, 2, 3], 0);
        let new = share(&old, &[1, 2, 4], 0);
        let moved = old.iter().zip(&new).filter(|(old, new)| old != new);
        assert_eq!(moved.clone().count(), SLOTS / 3);
        assert!(moved.into_iter().all(|(old, new)| (*old, *new) == (3, 4)));
        assert_eq!(share::<u8>(&new, &[], 0), [0_u8; 0]);
    }

    #[test]
    fn every_replica_gets_a_slot() {
        let (mut sticky, mut rotating) = (Vec::new(), Vec::new());
        for replicas in [60_usize, 61, 1_000, 100, 3, 0] {
            let targets: Vec<usize> = (0..replicas).collect();
            (sticky, rotating) = (share(&sticky, &targets, 2), round_robin(&rotating, &targets, 2));
            assert_eq!([counts(&sticky).len(), counts(&rotating).len()], [replicas; 2]);
        }
    }
}

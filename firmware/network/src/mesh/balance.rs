//! Sharing an entrance's connections among its targets.

/// Divided evenly by one to six, ten and twelve targets.
pub(super) const SLOTS: usize = 60;

/// Gives each slot a target, each target as many as any other, give or take one. As many slots as
/// possible stay what they were, and of more targets than slots `turn` says which come in: each board
/// has another one, so that all are reached.
pub(super) fn share<T: Copy + Ord>(before: &[T], targets: &[T], turn: usize) -> Vec<T> {
    if targets.is_empty() {
        return Vec::new();
    }
    let chosen = choose(targets, turn);
    let held = |target: &T| before.iter().filter(|other| *other == target).count();
    // Who has more may keep more.
    let mut quotas: Vec<(T, usize)> = chosen.iter().map(|target| (*target, held(target))).collect();
    quotas.sort_by_key(|(target, held)| (std::cmp::Reverse(*held), *target));
    let (each, more) = (SLOTS / chosen.len(), SLOTS % chosen.len());
    for (index, quota) in quotas.iter_mut().enumerate() {
        quota.1 = each + usize::from(index < more);
    }
    let mut slots: Vec<Option<T>> = vec![None; SLOTS];
    for (slot, target) in slots.iter_mut().zip(before) {
        if let Some(quota) = quotas.iter_mut().find(|quota| quota.0 == *target && quota.1 > 0) {
            quota.1 -= 1;
            *slot = Some(*target);
        }
    }
    let round = |round| quotas.iter().filter(move |(_, count)| *count > round);
    let mut left = (0..SLOTS).flat_map(round).map(|(target, _)| *target);
    slots.into_iter().filter_map(|slot| slot.or_else(|| left.next())).collect()
}

/// As [`share`], but when a target comes, all follow each other in turn. One that takes another's place
/// gets that one's slots, and no other.
pub(super) fn in_turn<T: Copy + Ord>(before: &[T], targets: &[T], turn: usize) -> Vec<T> {
    let mut free = choose(targets, turn);
    if free.iter().all(|target| before.contains(target)) {
        return share(before, targets, turn);
    }
    let count = free.len();
    let keeps = |place: usize| {
        let holder = before.get(place)?;
        let has_all = before[place..].iter().step_by(count).all(|other| other == holder);
        let index = free.iter().position(|target| has_all && target == holder)?;
        Some(free.remove(index))
    };
    let kept: Vec<Option<T>> = (0..count).map(keeps).collect();
    let round: Vec<T> = kept.into_iter().filter_map(|kept| kept.or_else(|| free.pop())).collect();
    round.into_iter().cycle().take(SLOTS).collect()
}

fn choose<T: Copy>(targets: &[T], turn: usize) -> Vec<T> {
    (0..targets.len().min(SLOTS)).map(|index| targets[(turn + index) % targets.len()]).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::{prop, prop_assert, prop_assert_eq, proptest};

    use super::{SLOTS, in_turn, share};

    fn counts(slots: &[u8]) -> BTreeMap<u8, usize> {
        let mut counts = BTreeMap::new();
        slots.iter().for_each(|target| *counts.entry(*target).or_default() += 1);
        counts
    }

    proptest! {
        #[test]
        fn every_target_gets_its_share_and_little_moves(
            before in prop::collection::btree_set(0_u8..90, 1..80),
            after in prop::collection::btree_set(0_u8..90, 1..80),
            has_affinity: bool,
        ) {
            let share = if has_affinity { share::<u8> } else { in_turn };
            let (before, after): (Vec<u8>, Vec<u8>) =
                (before.into_iter().collect(), after.into_iter().collect());
            let old = share(&[], &before, 3);
            let new = share(&old, &after, 3);
            prop_assert_eq!(new.len(), SLOTS);
            let counts = counts(&new);
            prop_assert_eq!(counts.len(), after.len().min(SLOTS));
            prop_assert!(counts.keys().all(|target| after.contains(target)));
            let (least, most) = (counts.values().min(), counts.values().max());
            prop_assert!(most.zip(least).is_some_and(|(most, least)| most - least <= 1));
            prop_assert_eq!(share(&new, &after, 3), new);
        }
    }

    #[test]
    fn targets_answer_in_turn_and_a_successor_gets_the_turn_of_the_one_that_left() {
        let five = in_turn(&in_turn(&[], &[1_u8], 0), &[1, 2, 3, 4, 5], 0);
        assert!(five.windows(5).all(|round| counts(round).len() == 5), "{five:?}");
        let four = in_turn(&five, &[1, 2, 4, 5], 0);
        assert!(five.iter().zip(&four).all(|(old, new)| old == new || *old == 3));
        let succeeded: Vec<u8> = five.iter().map(|it| if *it == 3 { 6 } else { *it }).collect();
        assert_eq!(in_turn(&four, &[1, 2, 4, 5, 6], 0), succeeded);
    }

    #[test]
    fn a_replaced_target_moves_its_own_slots_alone() {
        let old = share(&[], &[1_u8, 2, 3], 0);
        let new = share(&old, &[1, 2, 4], 0);
        let moved = old.iter().zip(&new).filter(|(old, new)| old != new);
        assert_eq!(moved.clone().count(), SLOTS / 3);
        assert!(moved.into_iter().all(|(old, new)| (*old, *new) == (3, 4)));
        assert_eq!(share::<u8>(&new, &[], 0), []);
    }
}

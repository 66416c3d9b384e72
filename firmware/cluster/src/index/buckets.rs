//! A multimap that stores each key only once.

use std::{ops::RangeInclusive, sync::Arc};

use imbl::OrdMap;

/// A sorted, non-empty list of values per key. Clones share their storage, and a change copies only
/// one list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Buckets<K: Ord, V: Eq>(OrdMap<K, Arc<Vec<V>>>);

impl<K: Ord, V: Eq> Default for Buckets<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Copy, V: Ord + Copy> Buckets<K, V> {
    pub(super) fn get(&self, key: &K) -> &[V] {
        self.0.get(key).map_or(&[], |values| values)
    }

    pub(super) fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = &V> {
        self.0.range(keys).flat_map(|(_, values)| values.iter())
    }

    fn insert(&mut self, (key, value): (K, V)) {
        let Some(values) = self.0.get_mut(&key) else {
            self.0.insert(key, Arc::new(vec![value]));
            return;
        };
        if let Err(index) = values.binary_search(&value) {
            let values = Arc::make_mut(values);
            if values.len() == values.capacity() {
                // Doubling the capacity would leave a quarter of it unused on average.
                values.reserve_exact(values.len() / 16 + 1);
            }
            values.insert(index, value);
        }
    }

    fn remove(&mut self, (key, value): (K, V)) {
        let Some(values) = self.0.get_mut(&key) else { return };
        match values.binary_search(&value) {
            Ok(_) if values.len() == 1 => drop(self.0.remove(&key)),
            Ok(index) => _ = Arc::make_mut(values).remove(index),
            Err(_) => {}
        }
    }

    /// Replaces one set of pairs with another.
    pub(super) fn replace(
        &mut self,
        before: impl Iterator<Item = (K, V)> + Clone,
        after: impl Iterator<Item = (K, V)> + Clone,
    ) {
        if before.clone().ne(after.clone()) {
            before.for_each(|removed| self.remove(removed));
            after.for_each(|new| self.insert(new));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    proptest::proptest! {
        #[test]
        fn buckets_match_a_set_and_clones_are_independent(edits: Vec<(u8, u8, bool)>) {
            let (mut buckets, mut set) = (Buckets::default(), BTreeSet::new());
            for (key, value, is_put) in edits {
                let (pair, old, old_set) = ((key % 3, value % 8), buckets.clone(), set.clone());
                if is_put { buckets.insert(pair) } else { buckets.remove(pair) }
                if is_put { set.insert(pair) } else { set.remove(&pair) };
                for (buckets, set) in [(&buckets, &set), (&old, &old_set)] {
                    assert!(buckets.range(0..=2).eq(set.iter().map(|(_, value)| value)));
                    let of_one = set.iter().filter(|(key, _)| *key == 1).map(|(_, value)| value);
                    assert!(buckets.get(&1).iter().eq(of_one));
                    assert!(buckets.0.values().all(|values| !values.is_empty()));
                }
            }
        }
    }
}

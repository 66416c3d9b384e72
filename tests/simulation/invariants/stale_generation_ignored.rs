//! **A stale generation is ignored.** The generations that one daemon process accepts never
//! decrease, however assignments are delayed or reordered.

use std::collections::BTreeMap;

use bramble_cluster::Generation;

use super::verdict::{Verdict, broken};
use crate::node::Place;

const NAME: &str = "stale_generation_ignored";

/// The newest generation that each daemon process has accepted.
#[derive(Debug, Default)]
pub(super) struct Generations(BTreeMap<Place, ((u64, u64), Generation)>);

impl Generations {
    pub(super) fn check(
        &mut self,
        place: Place,
        life: (u64, u64),
        generation: Generation,
    ) -> Verdict {
        let newest = self.0.entry(place).or_insert((life, generation));
        if newest.0 == life && newest.1 > generation {
            let text = format!("node {place} accepted {generation:?} after {:?}", newest.1);
            return broken(NAME, text);
        }
        *newest = (life, generation);
        Ok(())
    }
}

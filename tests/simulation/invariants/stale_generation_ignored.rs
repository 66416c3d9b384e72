//! **A stale generation is ignored.** The generations that one daemon process accepts never
//! decrease, however assignments are delayed or reordered.

use std::collections::BTreeMap;

use bramble_cluster::Generation;

use super::check_result::{CheckResult, violation};
use crate::node::NodeIndex;

const NAME: &str = "stale_generation_ignored";

/// The newest generation that each daemon process has accepted.
#[derive(Debug, Default)]
pub(super) struct Generations(BTreeMap<NodeIndex, ((u64, u64), Generation)>);

impl Generations {
    pub(super) fn check(
        &mut self,
        node_index: NodeIndex,
        incarnation: (u64, u64),
        generation: Generation,
    ) -> CheckResult {
        let newest = self.0.entry(node_index).or_insert((incarnation, generation));
        if newest.0 == incarnation && newest.1 > generation {
            let text = format!("node {node_index} accepted {generation:?} after {:?}", newest.1);
            return violation(NAME, text);
        }
        *newest = (incarnation, generation);
        Ok(())
    }
}

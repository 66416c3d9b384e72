//! Choosing among the nodes that a slot's data requires or prefers.

use std::collections::BTreeSet;

use bramble_cluster::NodeId;

use super::{filter::Demand, rank, task_counts::TaskCounts};
use crate::{
    view::{View, index_of},
    volumes::location::Location,
};

/// The index of the best node, or why the task waits; `None` if its data leaves the choice open.
pub(super) fn find(
    view: &View<'_>,
    demand: &Demand<'_>,
    counts: &TaskCounts,
    location: &Location,
) -> Option<Result<usize, String>> {
    let members = &view.nodes;
    let fitting = |nodes: &BTreeSet<NodeId>| -> BTreeSet<usize> {
        let indexes = nodes.iter().filter_map(|node| index_of(members, *node));
        indexes.filter(|index| demand.fits(members, *index, counts)).collect()
    };
    let mut choices = location.required.as_ref().map(|(nodes, _)| fitting(nodes));
    for preferred in location.preferred.iter().map(fitting) {
        let both = choices.as_ref().map(|choices| choices & &preferred).unwrap_or(preferred);
        if !both.is_empty() {
            choices = Some(both);
        }
    }
    let choices = choices?;
    if choices.len() > 1 {
        let spread = rank::spread(view, &demand.spec.placement, &counts.claims);
        let key = |index| rank::node_key(index, members, counts);
        return choices.into_iter().min_by(|one, other| spread.compare(*one, *other, key)).map(Ok);
    }
    Some(choices.first().copied().ok_or_else(|| {
        explain(view, demand, counts, location).unwrap_or_else(|| demand.explain(view, counts))
    }))
}

fn explain(
    view: &View<'_>,
    demand: &Demand<'_>,
    counts: &TaskCounts,
    location: &Location,
) -> Option<String> {
    let (nodes, name) = location.required.as_ref()?;
    let index = index_of(&view.nodes, *nodes.first()?)?;
    let (host, reason) =
        (view.nodes[index].name(), demand.rejection_reason(&view.nodes, index, counts)?);
    let remedy = if name.starts_with('/') {
        format!("copy the files and run `bramble volume use {name} --node NODE`")
    } else {
        format!("run `bramble volume move {name} NODE`")
    };
    Some(format!("waits for volume {name} on {host}: {reason}; to use another node, {remedy}"))
}

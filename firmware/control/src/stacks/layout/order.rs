//! The order in which a stack's services are created.
//!
//! The first user of a volume decides its node. So a group of services that share volumes starts
//! with its most constrained one, and each further service shares a volume with an earlier one.

use std::{cmp::Reverse, collections::BTreeSet};

use crate::services::data::{holds_data, mounts, source_of};
use bramble_cluster::{DEVICES_LABEL, ServiceSpec};

use super::facts::Facts;

pub(super) fn deployment_order(facts: &Facts, services: Vec<ServiceSpec>) -> Vec<ServiceSpec> {
    let data: Vec<BTreeSet<&str>> = services
        .iter()
        .map(|spec| mounts(spec).filter(|mount| holds_data(mount)).map(source_of).collect())
        .collect();
    let rank = |index: usize| {
        let spec = &services[index];
        let has_data = data[index].iter().any(|it| it.starts_with('/') || facts.has_volume(it));
        let devices = usize::from(spec.labels.contains_key(DEVICES_LABEL));
        let constraints = spec.task.placement.constraints.len() + devices;
        (!spec.has_copy_per_node(), has_data, constraints, Reverse(index))
    };
    let ranks: Vec<_> = (0..services.len()).map(rank).collect();
    let group_from = |first: usize| {
        let (mut group, mut shared) = (vec![first], data[first].clone());
        while let Some(next) = (0..data.len())
            .filter(|index| !data[*index].is_disjoint(&shared) && !group.contains(index))
            .max_by_key(|index| ranks[*index])
        {
            shared.extend(&data[next]);
            group.push(next);
        }
        group
    };
    let mut order = Vec::new();
    for index in 0..services.len() {
        if !order.contains(&index) {
            let first = group_from(index).into_iter().max_by_key(|index| ranks[*index]);
            order.extend(group_from(first.unwrap_or(index)));
        }
    }
    order.into_iter().map(|index| services[index].clone()).collect()
}

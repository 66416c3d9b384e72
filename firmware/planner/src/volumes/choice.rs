//! The choice between an application's current data and its superseded copies on one node.

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, NodeId, Service, Volume, VolumeCommand};

use crate::backup::offsite::descends_from;

/// The copies that are switched or dismissed together.
#[derive(Debug)]
pub struct Choice<'a> {
    /// The copies, by name. There is at least one.
    pub alternatives: Vec<Alternative<'a>>,
}

/// A superseded copy, and the volume that services use in its place.
#[derive(Debug)]
pub struct Alternative<'a> {
    /// The superseded copy.
    pub unused: &'a Volume,
    /// The volume in use.
    pub current: &'a Volume,
    /// The services that use it. There is at least one.
    pub services: Vec<&'a Service>,
}

impl<'a> Choice<'a> {
    /// The choice that includes a superseded volume. Applications that share one of its volumes
    /// switch together, because they could not run with their data on two nodes.
    pub fn of(state: &'a ClusterState, volume: &'a Volume) -> Option<Self> {
        let mut alternatives = vec![Alternative::of(state, volume)?];
        // A copy that was already unused when its node went down is not part of the newer data.
        let mut others: Vec<_> = state
            .volumes()
            .on_node(volume.node)
            .filter(|other| other.copy.name != volume.copy.name)
            .filter(|other| other.divergence.is_some() == volume.divergence.is_some())
            .filter_map(|other| Alternative::of(state, other))
            .collect();
        while let Some(index) = others
            .iter()
            .position(|other| alternatives.iter().any(|member| member.shares_application(other)))
        {
            alternatives.push(others.swap_remove(index));
        }
        alternatives.sort_by(|one, other| one.unused.copy.name.cmp(&other.unused.copy.name));
        Some(Self { alternatives })
    }

    /// The names of the volumes.
    pub fn names(&self) -> Vec<String> {
        self.alternatives.iter().map(|member| member.unused.copy.name.clone()).collect()
    }

    /// The names of the affected stacks, and of affected services outside any stack.
    pub fn applications(&self) -> BTreeSet<String> {
        let services = self.alternatives.iter().flat_map(|member| &member.services);
        services.map(|service| application(service).to_owned()).collect()
    }

    /// The command that switches the services to the superseded copies.
    pub fn switch(&self) -> VolumeCommand {
        let members = self.alternatives.iter();
        let switches = members.map(|member| (member.unused.copy.id, member.current.copy.id));
        VolumeCommand::UseAll(switches.collect())
    }

    /// The command that leaves the services on their current data.
    pub fn dismiss(&self) -> VolumeCommand {
        let ids = self.alternatives.iter().map(|member| member.unused.copy.id);
        VolumeCommand::Dismiss(ids.collect())
    }
}

impl<'a> Alternative<'a> {
    fn of(state: &'a ClusterState, unused: &'a Volume) -> Option<Self> {
        if !unused.is_superseded {
            return None;
        }
        let namesakes = state.volumes().named(&unused.copy.name);
        namesakes
            .map(|current| Self { unused, current, services: state.services_using(current) })
            .filter(|candidate| !candidate.services.is_empty())
            // The copy of another replica has not replaced this one.
            .filter(|candidate| {
                candidate.is_related()
                    || !candidate.services.iter().any(|service| service.spec.has_copy_per_node())
            })
            .max_by_key(Self::is_related)
    }

    /// Whether one of the two volumes was restored in place of the other.
    fn is_related(&self) -> bool {
        descends_from(self.current, self.unused.copy.id)
            || descends_from(self.unused, self.current.copy.id)
    }

    fn shares_application(&self, other: &Self) -> bool {
        self.services.iter().any(|own| {
            other.services.iter().any(|service| application(service) == application(own))
        })
    }
}

/// How to bring `volume` together with the volume named `other` on one of `nodes`, if a superseded
/// copy is in the way of a move. A copy with newer data comes first.
pub(super) fn reunion_advice(
    state: &ClusterState,
    volume: &Volume,
    other: &str,
    nodes: &BTreeSet<NodeId>,
) -> Option<String> {
    let volumes = state.volumes();
    let beside_other = nodes.iter().filter_map(|node| volumes.local(&volume.copy.name, *node));
    let mut copies: Vec<&Volume> = beside_other.collect();
    let obstacle = volumes.local(other, volume.node).filter(|copy| copy.is_superseded);
    copies.retain(|copy| copy.is_superseded && (obstacle.is_some() || copy.divergence.is_some()));
    copies.extend(obstacle);
    copies.sort_by_key(|copy| copy.divergence.is_none());
    let commands: Vec<String> = copies
        .iter()
        .map(|unused| {
            format!("`bramble volume use {} --node {}`", unused.copy.name, unused.hostname)
        })
        .collect();
    (!commands.is_empty()).then(|| format!("switch to another copy with {}", commands.join(" or ")))
}

fn application(service: &Service) -> &str {
    match service.spec.stack() {
        Some(stack) => stack,
        None => &service.spec.name,
    }
}

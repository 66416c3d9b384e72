//! Holds back the update of a slot until the node of its next task has the new image.

use std::{cell::OnceCell, collections::BTreeSet};

use bramble_cluster::{
    Feature, Image, NodeId, PrefetchPurpose, PrefetchState, Service, Slot, Task,
};

use super::{current, has_room, holds, is_eligible};
use crate::{
    scheduler::filter,
    view::{NodeInfo, View},
};

/// Whether a running task may be replaced.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    /// This node has to fetch the image first.
    Missing(NodeId),
    /// The pull failed for this reason.
    Failed(String),
}

/// The image checks of one service in one plan.
pub(crate) struct Gate<'v, 'a> {
    view: &'v View<'a>,
    service: &'a Service,
    image: OnceCell<Option<&'a Image>>,
    is_supported: OnceCell<bool>,
    /// The nodes whose prefetch the update needs.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Whether a result depended on free resources, which other services change.
    pub(crate) is_volatile: bool,
}

impl<'v, 'a> Gate<'v, 'a> {
    pub(crate) fn new(view: &'v View<'a>, service: &'a Service) -> Self {
        let (image, is_supported) = (OnceCell::new(), OnceCell::new());
        Self { view, service, image, is_supported, nodes: BTreeSet::new(), is_volatile: false }
    }

    /// Checks the successor of a running task. An existing prefetch for it is kept.
    pub(crate) fn check(&mut self, old: &Task) -> Readiness {
        let reference = &self.service.spec.task.container.image;
        let is_unlisted = self.image().is_none() && old.spec.container.image == *reference;
        if is_unlisted
            || !*self.is_supported.get_or_init(|| self.view.state.supports(Feature::Prefetch))
        {
            return Readiness::Ready;
        }
        self.is_volatile = true;
        let Some(node) = self.destination(old) else { return Readiness::Ready };
        let prefetch = current(self.service, node.id);
        let Some(prefetch) = prefetch.filter(|it| it.purpose == PrefetchPurpose::Update) else {
            return if self.is_held(node.id) {
                Readiness::Ready
            } else {
                Readiness::Missing(node.id)
            };
        };
        self.nodes.insert(node.id);
        match &prefetch.state {
            PrefetchState::Pending => Readiness::Missing(node.id),
            PrefetchState::Done => Readiness::Ready,
            PrefetchState::Failed(reason) => {
                let (image, node) = (&reference.name, node.name());
                Readiness::Failed(format!("failed to pull {image} on {node}: {reason}"))
            }
        }
    }

    /// The node that the successor is expected on. The scheduler prefers it once it has the image.
    fn destination(&self, old: &Task) -> Option<&'v NodeInfo<'a>> {
        let (view, service) = (self.view, self.service);
        let spec = &service.spec.task;
        let own = view.node_of(old);
        let is_bound = matches!(old.slot, Slot::Node(_)) || view.state.is_kept_by_volume(old);
        if let Some(own) = own.filter(|own| filter::fits_in_place_of(own, spec, &old.spec)) {
            return Some(own);
        }
        let others = view
            .nodes
            .iter()
            .filter(|it| !is_bound && is_eligible(it, spec) && has_room(it, service));
        others.min_by_key(|it| (current(service, it.id).is_none(), !self.is_held(it.id), it.tasks))
    }

    fn image(&self) -> Option<&'a Image> {
        *self.image.get_or_init(|| self.view.state.image(&self.service.spec.task.container.image))
    }

    fn is_held(&self, node: NodeId) -> bool {
        self.image().is_some_and(|it| holds(self.view.state, &self.service.spec.task, it, node))
    }
}

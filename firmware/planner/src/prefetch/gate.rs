//! Holds back the update of a slot until the node of its next task has the new image.

use std::{cell::OnceCell, collections::BTreeSet};

use bramble_cluster::{
    Feature, Image, NodeId, PrefetchPurpose, PrefetchState, Service, Slot, Task,
};

use super::{
    current, fallback, has_room, holds, is_eligible,
    siblings::{self, Obstacle},
};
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
    /// Another service of the stack has yet to get this image.
    Awaiting(String),
    /// The pull failed for this reason.
    Failed(String),
}

/// The image checks of one service in one plan.
pub(crate) struct Gate<'v, 'a> {
    view: &'v View<'a>,
    service: &'a Service,
    image: OnceCell<Option<&'a Image>>,
    is_supported: OnceCell<bool>,
    obstacle: OnceCell<Option<Obstacle<'a>>>,
    /// The nodes whose prefetch the update needs.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Whether a result depended on free resources, which other services change.
    pub(crate) is_volatile: bool,
}

impl<'v, 'a> Gate<'v, 'a> {
    pub(crate) fn new(view: &'v View<'a>, service: &'a Service) -> Self {
        let (image, is_supported) = (OnceCell::new(), OnceCell::new());
        Self {
            view,
            service,
            image,
            is_supported,
            obstacle: OnceCell::new(),
            nodes: BTreeSet::new(),
            is_volatile: false,
        }
    }

    /// Checks the successor of a task. An existing prefetch for it is kept.
    pub(crate) fn check(&mut self, old: &Task) -> Readiness {
        let obstacle =
            *self.obstacle.get_or_init(|| siblings::obstacle(self.view.state, self.service));
        if let Some(obstacle @ Obstacle::RolledBack(_)) = obstacle {
            self.is_volatile = true;
            return Readiness::Failed(obstacle.describe());
        }
        let readiness = self.check_destination(old);
        if readiness != Readiness::Ready {
            return readiness;
        }
        if let Some(Obstacle::Pulling(other)) = obstacle {
            self.is_volatile = true;
            // Two services that both lack their images must not only wait for each other.
            if self.image().is_some()
                || old.spec.container.image == self.service.spec.task.container.image
            {
                return Readiness::Awaiting(other.spec.task.container.image.name.clone());
            }
        }
        if fallback::model(self.view.state, self.service, old.slot).is_none() {
            return readiness;
        }
        // No node has listed the image, so a successor would only get the previous spec again.
        self.is_volatile = true;
        let nodes = self.view.nodes.iter();
        let puller =
            self.destination(old).or_else(|| nodes.min_by_key(|node| !node.accepts_tasks()));
        let Some(puller) = puller else { return readiness };
        match self.check_node(puller) {
            Readiness::Ready => Readiness::Missing(puller.id),
            readiness => readiness,
        }
    }

    fn check_destination(&mut self, old: &Task) -> Readiness {
        let reference = &self.service.spec.task.container.image;
        let is_unlisted = self.image().is_none() && old.spec.container.image == *reference;
        if is_unlisted
            || !*self.is_supported.get_or_init(|| self.view.state.supports(Feature::Prefetch))
        {
            return Readiness::Ready;
        }
        self.is_volatile = true;
        self.destination(old).map_or(Readiness::Ready, |node| self.check_node(node))
    }

    fn check_node(&mut self, node: &NodeInfo<'_>) -> Readiness {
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
                let (image, node) = (&self.service.spec.task.container.image.name, node.name());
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

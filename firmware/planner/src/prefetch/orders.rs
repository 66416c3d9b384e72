//! The prefetches of one node, with the sources of their images.

use std::sync::Arc;

use bramble_cluster::{
    ClusterState, Image, Node, NodeId, Peer, PrefetchOrder, PrefetchPurpose, PrefetchState, Service,
};

use super::{contents, current, has_source_for, sources};

/// Follows the prefetch orders of one session.
#[derive(Debug, Default)]
pub struct OrderFeed {
    state: Arc<ClusterState>,
    sent: Vec<PrefetchOrder>,
}

impl OrderFeed {
    /// A node's orders, most urgent first, if they differ from the last ones returned.
    pub fn changed(
        &mut self,
        state: &Arc<ClusterState>,
        node: NodeId,
    ) -> Option<Vec<PrefetchOrder>> {
        let before = std::mem::replace(&mut self.state, Arc::clone(state));
        if self.sent.is_empty() && before.services().diff(state.services()).next().is_none() {
            return None;
        }
        let node = state.node(node)?;
        let mut orders =
            Vec::from_iter(state.services().values().filter_map(|it| order(state, it, node)));
        orders.sort_by_key(|order| order.prefetch.purpose);
        (orders != self.sent).then(|| {
            self.sent.clone_from(&orders);
            orders
        })
    }
}

fn order(state: &ClusterState, service: &Service, node: &Node) -> Option<PrefetchOrder> {
    let prefetch = current(service, node.id).filter(|it| it.state != PrefetchState::Done)?;
    let reference = &service.spec.task.container.image;
    let image = state.image(reference);
    let peers = |image: &Image| -> Vec<Peer> {
        sources(state, image).filter(|it| it.id != node.id).map(peer).collect()
    };
    let mut holders = image.map(peers).unwrap_or_default();
    if holders.is_empty() {
        holders.extend(puller(state, service, node).filter(|it| it.id != node.id).map(peer));
    }
    let is_update = prefetch.purpose == PrefetchPurpose::Update;
    let may_pull = is_update || !image.is_some_and(|image| has_source_for(state, image, node));
    let contents = Vec::from_iter(contents(state, &service.spec.task));
    let missing = image.iter().chain(&contents).filter(|it| !it.holders.contains(&node.id));
    Some(PrefetchOrder {
        service: service.id,
        prefetch: prefetch.clone(),
        name: reference.name.clone(),
        is_named: prefetch.purpose != PrefetchPurpose::UserSpare
            || state.image_by_name(&reference.name) == image,
        image: reference.digest.or_else(|| image.map(|image| image.digest)),
        holders,
        registry_login: may_pull.then(|| state.login_for(&service.spec)),
        size: missing.map(|image| image.size).fold(0, u64::saturating_add),
        contents: contents.iter().map(|image| (image.digest, peers(image))).collect(),
    })
}

/// The node that pulls an image for all nodes of its platform, so that it crosses the uplink once.
fn puller<'a>(state: &'a ClusterState, service: &Service, node: &Node) -> Option<&'a Node> {
    let digest = service.spec.task.container.image.digest?;
    let users =
        state.services().values().filter(|it| it.spec.task.container.image.digest == Some(digest));
    let pending =
        users.flat_map(|it| &it.prefetches).filter(|(_, it)| it.state == PrefetchState::Pending);
    let nodes = pending.filter_map(|(id, it)| Some((it.planned_at, state.node(*id)?)));
    let alike = nodes.filter(|(_, it)| it.description.platform == node.description.platform);
    alike.min_by_key(|(planned_at, it)| (*planned_at, it.id)).map(|(_, it)| it)
}

fn peer(node: &Node) -> Peer {
    Peer { id: node.id, addresses: node.description.addresses.clone() }
}

//! Connects standalone containers to overlay networks.

use std::{convert::Infallible, sync::Arc};

use bramble_cluster::{
    AttachedContainer, Attachment, MappedNetwork, NetworkId, NetworkMap, OverlayAttachment,
};
use bramble_network::LinkedContainer;
use tokio::sync::watch;

use super::{JoinError, Networks, Propose, arrangement::Joining};

impl Networks {
    /// Finds an overlay network by name or ID.
    pub fn shared(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        self.0.attached_containers.known(name)
    }

    /// Applies a container's new endpoints. Its previous overlay addresses stay reserved.
    pub(super) async fn change_places(
        &self,
        container: &Joining,
        before: Option<&LinkedContainer>,
    ) -> Result<Option<AttachedContainer>, JoinError> {
        let attached = self.attached_container(container).await?;
        let had = before.and_then(|before| before.attached_container.as_ref());
        let both = attached.as_ref().map(|attached| with_places_of(attached, had));
        let shared = self.request_addresses(both).await?;
        let _turn = self.0.turn.lock().await;
        let wanted = self.arrange(container, before, attached.clone(), &shared)?;
        self.0.store.remember(container.run, &wanted);
        self.0.links.change(container.run, wanted).await?;
        Ok(attached)
    }

    /// Requests overlay addresses from the cluster, if the container needs any.
    pub(super) async fn request_addresses(
        &self,
        attached: Option<AttachedContainer>,
    ) -> Result<Vec<Attachment>, JoinError> {
        match attached {
            Some(attached) => self.0.attached_containers.enter(attached).await,
            None => Ok(Vec::new()),
        }
    }

    /// Builds a container's request for its overlay networks.
    pub(super) async fn attached_container(
        &self,
        container: &Joining,
    ) -> Result<Option<AttachedContainer>, JoinError> {
        let mut attachments = Vec::new();
        let wanted = container.request.places.iter();
        for place in wanted.filter(|place| self.find(&place.network).is_none()) {
            let Some((network, mapped)) = self.0.attached_containers.network(&place.network).await
            else {
                return Err(JoinError::Unknown { name: place.network.clone() });
            };
            if mapped.driver.is_lan() {
                return Err(JoinError::Lan { name: mapped.name });
            }
            let names = container.names_on(place);
            attachments.push(OverlayAttachment { network, names, ips: place.ips.clone() });
        }
        let node = (self.0.environment)().node;
        let (id, container) = (container.run, container.container.clone());
        let attached =
            AttachedContainer { id, node, container, attachments, ..AttachedContainer::default() };
        Ok((!attached.attachments.is_empty()).then_some(attached))
    }

    /// Waits until all these networks are known. After boot, overlay networks appear later than
    /// local ones.
    pub(crate) async fn until_known<'names>(&self, names: impl Iterator<Item = &'names String>) {
        for name in names {
            if self.find(name).is_none() {
                self.0.attached_containers.until_known(name).await;
            }
        }
    }

    /// Registers this node's overlay attachments with the cluster, and applies the assigned
    /// addresses. Drop the future when the node leaves the cluster.
    pub async fn sync_with_cluster(
        &self,
        maps: watch::Receiver<Arc<NetworkMap>>,
        propose: Propose,
    ) -> Infallible {
        let node = (self.0.environment)().node;
        tokio::select! {
            never = self.0.attached_containers.keep(node, maps, propose) => never,
            never = self.follow_cluster() => never,
        }
    }

    async fn follow_cluster(&self) -> Infallible {
        let mut heard = self.0.attached_containers.heard();
        loop {
            let now = heard.borrow_and_update().clone();
            let linked = Arc::clone(&self.0.links.subscribe().borrow());
            let moved = linked.iter().filter_map(|(run, it)| Some((*run, now.moved(it)?)));
            for (run, container) in moved.collect::<Vec<_>>() {
                let _turn = self.0.turn.lock().await;
                self.0.store.remember(run, &container);
                if let Err(error) = self.0.links.change(run, container).await {
                    let error = bramble_cluster::chain(&error);
                    tracing::warn!(%run, error, "failed to update a container's address");
                }
            }
            if heard.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Adds the endpoints that `had` has on other networks to `attached`.
fn with_places_of(
    attached: &AttachedContainer,
    had: Option<&AttachedContainer>,
) -> AttachedContainer {
    let mut both = attached.clone();
    let is_new = |it: &&OverlayAttachment| {
        attached.attachments.iter().all(|place| place.network != it.network)
    };
    both.attachments
        .extend(had.into_iter().flat_map(|had| &had.attachments).filter(is_new).cloned());
    both
}

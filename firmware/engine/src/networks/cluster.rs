//! Connects standalone containers to overlay networks.

use std::sync::Arc;

use bramble_cluster::{
    AttachedContainer, Attachment, MappedNetwork, NetworkId, NetworkMap, OverlayAttachment,
};
use bramble_network::LinkedContainer;
use tokio::sync::watch;

use super::{JoinError, Networks, Propose, allocation::JoinRequest};

impl Networks {
    /// Finds an overlay network by name or ID.
    pub fn shared(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        self.0.attached_containers.known(name)
    }

    /// Applies a container's new endpoints. Its previous overlay addresses stay reserved.
    pub(super) async fn update_endpoints(
        &self,
        container: &JoinRequest,
        before: Option<&LinkedContainer>,
    ) -> Result<Option<AttachedContainer>, JoinError> {
        let attached = self.attached_container(container).await?;
        let previous = before.and_then(|before| before.attached_container.as_ref());
        let both = attached.as_ref().map(|attached| merge_attachments(attached, previous));
        let shared = self.request_addresses(both).await?;
        let _guard = self.0.lock.lock().await;
        let desired = self.allocate(container, before, attached.clone(), &shared)?;
        self.0.store.save_endpoints(container.run, &desired);
        self.0.links.change(container.run, desired).await?;
        Ok(attached)
    }

    /// Requests overlay addresses from the cluster, if the container needs any.
    pub(super) async fn request_addresses(
        &self,
        attached: Option<AttachedContainer>,
    ) -> Result<Vec<Attachment>, JoinError> {
        match attached {
            Some(attached) => self.0.attached_containers.register(attached).await,
            None => Ok(Vec::new()),
        }
    }

    /// Builds a container's request for its overlay networks.
    pub(super) async fn attached_container(
        &self,
        container: &JoinRequest,
    ) -> Result<Option<AttachedContainer>, JoinError> {
        let mut attachments = Vec::new();
        let endpoints = container.request.endpoints.iter();
        for endpoint in endpoints.filter(|endpoint| self.find(&endpoint.network).is_none()) {
            let Some((network, mapped)) =
                self.0.attached_containers.network(&endpoint.network).await
            else {
                return Err(JoinError::Unknown { name: endpoint.network.clone() });
            };
            if mapped.driver.is_lan() {
                return Err(JoinError::Lan { name: mapped.name });
            }
            let names = container.names_on(endpoint);
            attachments.push(OverlayAttachment { network, names, ips: endpoint.ips.clone() });
        }
        let node = (self.0.environment)().node;
        let (id, container) = (container.run, container.container.clone());
        let attached =
            AttachedContainer { id, node, container, attachments, ..AttachedContainer::default() };
        Ok((!attached.attachments.is_empty()).then_some(attached))
    }

    /// Waits until all these networks are known. After boot, overlay networks appear later than
    /// local ones.
    pub(crate) async fn wait_for_network<'names>(
        &self,
        names: impl Iterator<Item = &'names String>,
    ) {
        for name in names {
            if self.find(name).is_none() {
                self.0.attached_containers.wait_for_network(name).await;
            }
        }
    }

    /// Registers this node's overlay attachments with the cluster, and applies the assigned
    /// addresses. Drop the future when the node leaves the cluster.
    pub async fn sync_with_cluster(
        &self,
        maps: watch::Receiver<Arc<NetworkMap>>,
        propose: Propose,
    ) -> ! {
        let node = (self.0.environment)().node;
        tokio::select! {
            never = self.0.attached_containers.reconcile(node, maps, propose) => never,
            never = self.follow_cluster() => never,
        }
    }

    async fn follow_cluster(&self) -> ! {
        let mut view = self.0.attached_containers.subscribe();
        loop {
            let current = view.borrow_and_update().clone();
            let linked = Arc::clone(&self.0.links.subscribe().borrow());
            let moved = linked.iter().filter_map(|(run, it)| Some((*run, current.reassigned(it)?)));
            for (run, container) in moved.collect::<Vec<_>>() {
                let _guard = self.0.lock.lock().await;
                self.0.store.save_endpoints(run, &container);
                if let Err(error) = self.0.links.change(run, container).await {
                    let error = bramble_cluster::chain(&error);
                    tracing::warn!(%run, error, "failed to update a container's address");
                }
            }
            if view.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Adds the endpoints that `previous` has on other networks to `attached`.
fn merge_attachments(
    attached: &AttachedContainer,
    previous: Option<&AttachedContainer>,
) -> AttachedContainer {
    let mut both = attached.clone();
    let is_new = |it: &&OverlayAttachment| {
        attached.attachments.iter().all(|attachment| attachment.network != it.network)
    };
    both.attachments.extend(
        previous.into_iter().flat_map(|previous| &previous.attachments).filter(is_new).cloned(),
    );
    both
}

//! Connects standalone containers to overlay networks.

use std::{convert::Infallible, sync::Arc};

use bramble_cluster::{Attachment, Guest, GuestPlace, MappedNetwork, NetworkId, NetworkMap};
use bramble_network::LinkedContainer;
use tokio::sync::watch;

use super::{JoinError, Networks, Propose, arrangement::Joining};

impl Networks {
    /// Finds an overlay network by name or ID.
    pub fn shared(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        self.0.guests.known(name)
    }

    /// Applies a container's new endpoints. Its previous overlay addresses stay reserved.
    pub(super) async fn change_places(
        &self,
        container: &Joining,
        before: Option<&LinkedContainer>,
    ) -> Result<Option<Guest>, JoinError> {
        let guest = self.guest(container).await?;
        let had = before.and_then(|before| before.guest.as_ref());
        let both = guest.as_ref().map(|guest| with_places_of(guest, had));
        let shared = self.ask_cluster(both).await?;
        let _turn = self.0.turn.lock().await;
        let wanted = self.arrange(container, before, guest.clone(), &shared)?;
        self.0.store.remember(container.run, &wanted);
        self.0.links.change(container.run, wanted).await?;
        Ok(guest)
    }

    /// Requests overlay addresses from the cluster, if the container needs any.
    pub(super) async fn ask_cluster(
        &self,
        guest: Option<Guest>,
    ) -> Result<Vec<Attachment>, JoinError> {
        match guest {
            Some(guest) => self.0.guests.enter(guest).await,
            None => Ok(Vec::new()),
        }
    }

    /// Builds a container's request for its overlay networks.
    pub(super) async fn guest(&self, container: &Joining) -> Result<Option<Guest>, JoinError> {
        let mut places = Vec::new();
        let wanted = container.request.places.iter();
        for place in wanted.filter(|place| self.find(&place.network).is_none()) {
            let Some((network, mapped)) = self.0.guests.network(&place.network).await else {
                return Err(JoinError::Unknown { name: place.network.clone() });
            };
            if mapped.driver.is_home() {
                return Err(JoinError::Home { name: mapped.name });
            }
            let names = container.names_on(place);
            places.push(GuestPlace { network, names, ips: place.ips.clone() });
        }
        let node = (self.0.look_around)().node;
        let (id, container) = (container.run, container.container.clone());
        let guest = Guest { id, node, container, places, ..Guest::default() };
        Ok((!guest.places.is_empty()).then_some(guest))
    }

    /// Waits until all these networks are known. After boot, overlay networks appear later than
    /// local ones.
    pub(crate) async fn until_known<'names>(&self, names: impl Iterator<Item = &'names String>) {
        for name in names {
            if self.find(name).is_none() {
                self.0.guests.until_known(name).await;
            }
        }
    }

    /// Registers this node's overlay attachments with the cluster, and applies the assigned
    /// addresses. Drop the future when the node leaves the cluster.
    pub async fn attend_cluster(
        &self,
        maps: watch::Receiver<Arc<NetworkMap>>,
        propose: Propose,
    ) -> Infallible {
        let node = (self.0.look_around)().node;
        tokio::select! {
            never = self.0.guests.keep(node, maps, propose) => never,
            never = self.follow_cluster() => never,
        }
    }

    async fn follow_cluster(&self) -> Infallible {
        let mut heard = self.0.guests.heard();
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

/// Adds the endpoints that `had` has on other networks to `guest`.
fn with_places_of(guest: &Guest, had: Option<&Guest>) -> Guest {
    let mut both = guest.clone();
    let is_new = |it: &&GuestPlace| guest.places.iter().all(|place| place.network != it.network);
    both.places.extend(had.into_iter().flat_map(|had| &had.places).filter(is_new).cloned());
    both
}

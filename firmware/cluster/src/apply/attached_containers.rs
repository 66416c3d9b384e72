//! Commands about standalone containers on overlay networks.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Address, Applied, AttachedContainer, ClusterState, ContainerId, Kind, NetworkId, NodeId,
    NodeState, Outcome, OverlayAttachment, Rejection, Version, limits, rejection::check_version,
    validate,
};

impl ClusterState {
    /// Adds or updates a standalone container. It keeps the addresses that are still valid.
    pub(super) fn put_attached_container(
        &mut self,
        wanted: &AttachedContainer,
        stamp: Stamp,
    ) -> Outcome {
        let node = self.node(wanted.node).filter(|node| !node.has_left);
        node.ok_or_else(|| self.no_node(wanted.node))?;
        validate::attached_container(wanted)?;
        let known = self.attached_containers.get(&wanted.id);
        if known.is_some_and(|known| known.node != wanted.node) {
            return Err(Rejection::exists(Kind::Container, wanted.id));
        }
        if known.is_some_and(|known| known.places == wanted.places) {
            return Ok(Applied::Unchanged);
        }
        if known.is_none() && self.attached_containers.len() >= limits::ATTACHED_CONTAINERS {
            return Err(Rejection::over(
                "standalone containers on cluster networks",
                limits::ATTACHED_CONTAINERS,
            ));
        }
        for place in &wanted.places {
            self.check_attachable(place)?;
        }
        let fits = |address: &&Address| {
            let place = wanted.places.iter().find(|place| place.network == address.network);
            place.is_some_and(|place| {
                let mut asked = place.ips.iter().filter(|ip| ip.is_ipv4() == address.ip.is_ipv4());
                asked.all(|ip| *ip == address.ip)
            })
        };
        let had = known.into_iter().flat_map(|known| &known.addresses);
        let mut addresses: Vec<Address> = had.filter(fits).copied().collect();
        let asked = wanted.places.iter().flat_map(|place| {
            place.ips.iter().map(|ip| Address { network: place.network, ip: *ip })
        });
        let new: Vec<Address> = asked.filter(|address| !addresses.contains(address)).collect();
        self.check_addresses(&new)?;
        addresses.extend(new);
        let (version, error) = (stamp.version, String::new());
        self.enter_attached_container(AttachedContainer {
            version,
            addresses,
            error,
            ..wanted.clone()
        });
        Ok(Applied::Done)
    }

    /// Records a standalone container's addresses or the allocation error.
    pub(super) fn settle_attached_container(
        &mut self,
        id: ContainerId,
        version: Version,
        (addresses, error): (&[Address], &str),
        stamp: Stamp,
    ) -> Outcome {
        let missing = || Rejection::not_found(Kind::Container, id);
        let attached = self.attached_containers.get(&id).ok_or_else(missing)?;
        check_version(Kind::Container, id, version, attached.version)?;
        let known = &attached.addresses;
        let new: Vec<Address> =
            addresses.iter().filter(|address| !known.contains(address)).copied().collect();
        self.check_addresses(&new)?;
        let mut attached = AttachedContainer::clone(attached);
        attached.version = stamp.version;
        attached.addresses = addresses.to_vec();
        attached.error = limits::bounded(error).into();
        self.enter_attached_container(attached);
        Ok(Applied::Done)
    }

    /// Removes a standalone container and releases its addresses.
    pub(super) fn remove_attached_container(&mut self, id: ContainerId) -> Outcome {
        Ok(match self.take_attached_container(id) {
            Some(_) => Applied::Done,
            None => Applied::Unchanged,
        })
    }

    /// Removes the standalone containers of a departed node.
    pub(super) fn remove_attached_containers_of(&mut self, node: NodeId) {
        let attached_containers =
            self.attached_containers.values().filter(|attached| attached.node == node);
        for id in attached_containers.map(|attached| attached.id).collect::<Vec<_>>() {
            self.take_attached_container(id);
        }
    }

    /// The standalone containers that block a network's removal. Those on down nodes do not count.
    pub(super) fn attached_containers_on(
        &self,
        network: NetworkId,
    ) -> impl Iterator<Item = &Arc<AttachedContainer>> {
        self.attached_containers.values().filter(move |attached| {
            let node = self.node(attached.node);
            node.is_some_and(|node| node.status.state != NodeState::Down)
                && attached.places.iter().any(|place| place.network == network)
        })
    }

    /// Detaches the standalone containers of down nodes from a removed network.
    pub(super) fn forget_network(&mut self, network: NetworkId) {
        let is_its = |attached: &&Arc<AttachedContainer>| {
            attached.places.iter().any(|it| it.network == network)
        };
        for attached in
            self.attached_containers.values().filter(is_its).cloned().collect::<Vec<_>>()
        {
            let mut attached = Arc::unwrap_or_clone(attached);
            attached.places.retain(|place| place.network != network);
            attached.addresses.retain(|address| address.network != network);
            match attached.places.is_empty() {
                true => drop(self.take_attached_container(attached.id)),
                false => self.enter_attached_container(attached),
            }
        }
    }

    fn check_attachable(&self, place: &OverlayAttachment) -> Result<(), Rejection> {
        let missing = || Rejection::not_found(Kind::Network, place.network);
        let network = self.networks.all().get(&place.network).ok_or_else(missing)?;
        if !network.spec.is_attachable || network.spec.is_ingress || network.spec.driver.is_lan() {
            return Err(Rejection::NotAttachable { network: network.spec.name.clone() });
        }
        let gateways = network.subnets.iter().filter_map(|subnet| network.gateway(*subnet));
        match gateways.into_iter().find(|gateway| place.ips.contains(gateway)) {
            Some(address) => Err(Rejection::AddressTaken { address }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;

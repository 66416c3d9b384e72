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
        requested: &AttachedContainer,
        stamp: Stamp,
    ) -> Outcome {
        let node = self.node(requested.node).filter(|node| !node.has_left);
        node.ok_or_else(|| self.missing_node_error(requested.node))?;
        validate::attached_container(requested)?;
        let existing = self.attached_containers.get(&requested.id);
        if existing.is_some_and(|existing| existing.node != requested.node) {
            return Err(Rejection::exists(Kind::Container, requested.id));
        }
        if existing.is_some_and(|existing| existing.attachments == requested.attachments) {
            return Ok(Applied::Unchanged);
        }
        if existing.is_none() && self.attached_containers.len() >= limits::ATTACHED_CONTAINERS {
            return Err(Rejection::over_limit(
                "standalone containers on cluster networks",
                limits::ATTACHED_CONTAINERS,
            ));
        }
        for attachment in &requested.attachments {
            self.check_attachable(attachment)?;
        }
        let is_valid = |address: &&Address| {
            let attachment = requested
                .attachments
                .iter()
                .find(|attachment| attachment.network == address.network);
            attachment.is_some_and(|attachment| {
                let mut requested_ips =
                    attachment.ips.iter().filter(|ip| ip.is_ipv4() == address.ip.is_ipv4());
                requested_ips.all(|ip| *ip == address.ip)
            })
        };
        let previous = existing.into_iter().flat_map(|existing| &existing.addresses);
        let mut addresses: Vec<Address> = previous.filter(is_valid).copied().collect();
        let requested_ips = requested.attachments.iter().flat_map(|attachment| {
            attachment.ips.iter().map(|ip| Address { network: attachment.network, ip: *ip })
        });
        let new: Vec<Address> =
            requested_ips.filter(|address| !addresses.contains(address)).collect();
        self.check_addresses(&new)?;
        addresses.extend(new);
        let (version, error) = (stamp.version, String::new());
        self.insert_attached_container(AttachedContainer {
            version,
            addresses,
            error,
            ..requested.clone()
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
        let not_found = || Rejection::not_found(Kind::Container, id);
        let attached = self.attached_containers.get(&id).ok_or_else(not_found)?;
        check_version(Kind::Container, id, version, attached.version)?;
        let existing = &attached.addresses;
        let new: Vec<Address> =
            addresses.iter().filter(|address| !existing.contains(address)).copied().collect();
        self.check_addresses(&new)?;
        let mut attached = AttachedContainer::clone(attached);
        attached.version = stamp.version;
        attached.addresses = addresses.to_vec();
        attached.error = limits::truncated(error).into();
        self.insert_attached_container(attached);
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
                && attached.attachments.iter().any(|attachment| attachment.network == network)
        })
    }

    /// Detaches the standalone containers of down nodes from a removed network.
    pub(super) fn detach_network(&mut self, network: NetworkId) {
        let is_attached = |attached: &&Arc<AttachedContainer>| {
            attached.attachments.iter().any(|it| it.network == network)
        };
        for attached in
            self.attached_containers.values().filter(is_attached).cloned().collect::<Vec<_>>()
        {
            let mut attached = Arc::unwrap_or_clone(attached);
            attached.attachments.retain(|attachment| attachment.network != network);
            attached.addresses.retain(|address| address.network != network);
            match attached.attachments.is_empty() {
                true => drop(self.take_attached_container(attached.id)),
                false => self.insert_attached_container(attached),
            }
        }
    }

    fn check_attachable(&self, attachment: &OverlayAttachment) -> Result<(), Rejection> {
        let not_found = || Rejection::not_found(Kind::Network, attachment.network);
        let network = self.networks.all().get(&attachment.network).ok_or_else(not_found)?;
        if !network.spec.is_attachable || network.spec.is_ingress || network.spec.driver.is_lan() {
            return Err(Rejection::NotAttachable { network: network.spec.name.clone() });
        }
        let gateways = network.subnets.iter().filter_map(|subnet| network.gateway(*subnet));
        match gateways.into_iter().find(|gateway| attachment.ips.contains(gateway)) {
            Some(address) => Err(Rejection::AddressTaken { address }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;

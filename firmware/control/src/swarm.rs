//! The cluster as one object, and how a node joins and leaves it.

pub mod authority;
pub mod info;
pub mod init;
pub mod join;
pub mod leave;
pub mod lock;
mod members;

use std::net::{IpAddr, Ipv4Addr};

use bramble_api_types::{
    InvalidField,
    swarm::{Swarm, SwarmSpec},
};
use bramble_cluster::{
    ClusterSpec, ClusterState, Command, JoinSecrets, SharedClusterKey, Subnet, Version,
};

use crate::{Control, ControlError, leader, peer::Call, random::random};

/// The secrets that an update replaces.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rotation {
    /// The join token for workers.
    pub worker_token: bool,
    /// The join token for managers.
    pub manager_token: bool,
    /// The unlock key.
    pub unlock_key: bool,
}

/// The swarm object. A join token grants full access, so read-only clients must not get one.
pub fn inspect(control: &Control, with_tokens: bool) -> Result<Swarm, ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let join_tokens = with_tokens.then(|| (control.cluster.tokens)(cluster));
    Ok(Swarm { join_tokens, tls_info: authority::current(cluster), ..Swarm::from_cluster(cluster) })
}

/// Updates the cluster's settings and rotates secrets.
pub async fn update(
    control: &Control,
    version: Version,
    request: SwarmSpec,
    rotation: Rotation,
) -> Result<(), ControlError> {
    let locks_managers = request.locks_managers();
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let current = SwarmSpec::from_cluster(&cluster.spec).rotation().unwrap_or_default();
    let rotates_ca = request.rotation().is_some_and(|request| request != current);
    let spec = request.into_cluster(&cluster.spec)?;
    if version != Version(0) && version != cluster.version {
        let message = format!(
            "update out of sequence: the swarm is at version {}, not {version}",
            cluster.version
        );
        return Err(ControlError::Conflict(message));
    }
    if let Some(address) = spec.floating_ip
        && spec.floating_ip != cluster.spec.floating_ip
    {
        check_floating_ip(&state, address)?;
    }
    if spec != cluster.spec {
        control.cluster.change(Command::UpdateCluster { version, spec }).await?;
    }
    let mut secrets = cluster.join_secrets.clone();
    if rotation.worker_token {
        secrets.worker = random()?;
    }
    if rotation.manager_token {
        secrets.manager = random()?;
    }
    if secrets != cluster.join_secrets {
        control.cluster.change(Command::RotateJoinSecrets { secrets }).await?;
    }
    let is_locked = cluster.unlock_key.is_some();
    lock::set(control, cluster, (locks_managers.unwrap_or(is_locked), rotation.unlock_key)).await?;
    if rotates_ca {
        authority::replace(control).await?;
    }
    Ok(())
}

/// Puts updates on hold, or resumes them.
pub async fn hold_updates(control: &Control, holds_updates: bool) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let spec = ClusterSpec { holds_updates, ..cluster.spec.clone() };
    control
        .cluster
        .change(Command::UpdateCluster { version: cluster.version, spec })
        .await
        .map(drop)
}

/// Replaces every secret that a removed or stolen node may know: the CA, the cluster key (given as 64
/// hexadecimal digits) and the join tokens.
pub async fn rotate_keys(control: &Control, next_key: &str) -> Result<(), ControlError> {
    let mut key = [0; 32];
    hex::decode_to_slice(next_key, &mut key)
        .map_err(|_| InvalidField::new("Key", "expected 64 hexadecimal digits"))?;
    // This comes first because it may be refused: an offline node may need the earlier CAs.
    authority::replace(control).await?;
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let spec = ClusterSpec { key: Some(SharedClusterKey(key)), ..cluster.spec.clone() };
    control.cluster.change(Command::UpdateCluster { version: cluster.version, spec }).await?;
    let secrets = JoinSecrets { worker: random()?, manager: random()? };
    control.cluster.change(Command::RotateJoinSecrets { secrets }).await?;
    Ok(())
}

/// Sets the floating IP unless the cluster has one, from any node. Returns the cluster's floating IP.
pub async fn offer_floating_ip(
    control: &Control,
    address: Ipv4Addr,
) -> Result<String, ControlError> {
    let swarm =
        leader::run_unlocked(control, Call::get("/swarm"), async { inspect(control, false) })
            .await?;
    if let Some(current) = swarm.spec.floating_ip {
        return Ok(current);
    }
    let spec = SwarmSpec { floating_ip: Some(address.to_string()), ..swarm.spec };
    let version = swarm.version.index;
    let call = Call::post(format!("/swarm/update?version={version}"), &spec);
    leader::run(control, call, update(control, Version(version), spec, Rotation::default()))
        .await?;
    Ok(address.to_string())
}

/// A floating IP must be on a subnet of some node, and must not have another use there.
pub(crate) fn check_floating_ip(state: &ClusterState, address: IpAddr) -> Result<(), ControlError> {
    let nodes = || state.nodes().values().map(|node| &node.description);
    if let Some(own) = nodes().find(|it| it.addresses.iter().any(|it| it.ip() == address)) {
        let message = format!("{address} is already used by node {}", own.hostname);
        return Err(ControlError::BadRequest(message + ": choose an unused address"));
    }
    let is_reserved = |subnet: Subnet| {
        let offset = subnet.offset_of(address);
        subnet.size() > 2 && (offset == Some(0) || offset == Some(subnet.size() - 1))
    };
    if let Some(subnet) =
        nodes().filter_map(|node| node.subnet_of(address)).find(|subnet| is_reserved(*subnet))
    {
        return Err(ControlError::BadRequest(format!(
            "{address} is the network or broadcast address of {subnet}: choose an unused address"
        )));
    }
    if nodes().any(|node| node.gateways.contains(&address)) {
        let message = format!("{address} is the address of the router: choose an unused address");
        return Err(ControlError::BadRequest(message));
    }
    if nodes().flat_map(|node| &node.networks).any(|network| network.contains(address)) {
        return Ok(());
    }
    Err(ControlError::BadRequest(format!("no node is on the same subnet as {address}")))
}

/// Docker's error for a node that is already a member.
fn already_member() -> ControlError {
    ControlError::Unavailable(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join \
         another one."
            .to_owned(),
    )
}

//! `docker swarm init`.
//!
//! A node outside a cluster bootstraps one. If nodes have already formed a cluster automatically and
//! it is still unused, the user claims that cluster.

use bramble_api_types::{
    enum_names::parse_enum,
    json::{InvalidField, nullable},
    swarm::SwarmSpec,
};
use bramble_cluster::{Availability, ClusterSpec, Command, NodeId, Role, UnlockKey, validate};
use serde::{Deserialize, Serialize};

use super::{already_member, members};
use crate::{
    Control, ControlError, NodeError, leader, membership::MembershipState, peer::Call,
    random::random,
};

/// Docker's request. Nodes detect their addresses, so those are ignored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InitRequest {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    data_path_port: u32,
    #[serde(deserialize_with = "nullable")]
    default_addr_pool: Vec<String>,
    subnet_size: u8,
    force_new_cluster: bool,
    #[serde(deserialize_with = "nullable")]
    spec: SwarmSpec,
    auto_lock_managers: bool,
    availability: String,
}

impl InitRequest {
    /// The requested settings, on top of `previous`.
    fn spec(&self, previous: &ClusterSpec) -> Result<ClusterSpec, ControlError> {
        let mut spec = self.spec.clone();
        if !self.default_addr_pool.is_empty() {
            spec.default_addr_pool = Some(self.default_addr_pool.clone());
        }
        if self.subnet_size != 0 {
            spec.subnet_size = Some(self.subnet_size);
        }
        let spec = ClusterSpec { is_manually_initialized: true, ..spec.into_cluster(previous)? };
        validate::cluster_spec(&spec)?;
        Ok(spec)
    }

    /// Whether the node accepts tasks.
    fn availability(&self) -> Result<Availability, InvalidField> {
        parse_enum("Availability", &self.availability)
    }
}

/// Makes this node a manager of a new or claimed cluster.
pub async fn init(control: &Control, request: InitRequest) -> Result<(), ControlError> {
    if request.force_new_cluster && control.membership.state() == MembershipState::Member {
        leader::require_unlocked(control)?;
        control.membership.force_new_cluster().await?;
        members::wait_until_ready(control).await;
        return Ok(());
    }
    tracing::debug!(
        listen = request.listen_addr,
        advertise = request.advertise_addr,
        data = request.data_path_addr,
        port = request.data_path_port,
        "ignoring the requested addresses: nodes detect their addresses and use fixed ports"
    );
    let (spec, availability) = (request.spec(&ClusterSpec::default())?, request.availability()?);
    let bootstrapped = match control.membership.state() {
        MembershipState::Member => Err(NodeError::InUse(String::new())),
        MembershipState::Standalone | MembershipState::Discovering => {
            control.membership.bootstrap(spec, availability).await
        }
    };
    match bootstrapped {
        Ok(()) => {}
        // It may have become a member meanwhile.
        Err(NodeError::InUse(_)) => {
            let node = control.cluster.node;
            let call = Call::post(format!("/bramble/swarm/claims/{node}"), &request);
            leader::run(control, call, claim(control, node, &request)).await?;
        }
        Err(error) => return Err(error.into()),
    }
    members::wait_until_ready(control).await;
    if request.auto_lock_managers || request.spec.locks_managers() == Some(true) {
        let key = Some(UnlockKey(random()?));
        control.cluster.change(Command::SetUnlockKey { key }).await?;
    }
    Ok(())
}

/// Claims an unused cluster for the user of `node`. Runs on the leader.
pub async fn claim(
    control: &Control,
    node: NodeId,
    request: &InitRequest,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    if state.is_used() {
        return Err(already_member());
    }
    let spec = request.spec(&ClusterSpec::default())?;
    // The floating IP from `bramble.toml` and the settings stay.
    let ClusterSpec { floating_ip, settings, .. } = cluster.spec.clone();
    let spec = ClusterSpec { floating_ip, settings, ..spec };
    control.cluster.change(Command::UpdateCluster { version: cluster.version, spec }).await?;
    let availability = request.availability()?;
    members::pin(control, &state, node, Role::Manager, availability).await?;
    tracing::info!(
        cluster = %cluster.id, boards = state.nodes().len(),
        "`docker swarm init`: using the cluster that these nodes already formed automatically"
    );
    Ok(())
}

//! Admits nodes: commits the requests that peering has authenticated, and signs certificates.

use std::net::SocketAddr;

use bramble_cluster::{ClusterState, Command, Rejection, Role};
use bramble_peering::{AdmissionRequest, JoinMethod, JoinRefusal, Peering};
use bramble_threads::JoinSet;
use tokio::sync::mpsc;

use crate::consensus::Consensus;

/// Maximum concurrent admissions.
const ADMISSIONS: usize = 16;

/// Serves join requests until the channel closes.
pub(crate) async fn run(
    consensus: Consensus,
    peering: Peering,
    mut requests: mpsc::Receiver<AdmissionRequest>,
) {
    let mut admissions = JoinSet::new();
    loop {
        tokio::select! {
            request = requests.recv(), if admissions.len() < ADMISSIONS => {
                let Some(request) = request else { return };
                admissions.spawn(admit(consensus.clone(), peering.clone(), request));
            }
            Some(_) = admissions.join_next() => {}
        }
    }
}

async fn admit(consensus: Consensus, peering: Peering, request: AdmissionRequest) {
    let node = request.node.id;
    if let Err(refusal) = commit(&consensus, &request).await {
        tracing::info!(%node, from = %request.from, %refusal, "join request rejected");
        request.refuse(refusal);
        return;
    }
    let state = std::sync::Arc::clone(&consensus.state().borrow());
    let Some(cluster) = state.cluster() else {
        request.refuse(JoinRefusal::NotManager);
        return;
    };
    match request.sign(cluster, peering.clock().now()) {
        Ok(admission) => {
            tracing::info!(%node, from = %request.from, "join request accepted");
            request.admit(admission);
        }
        Err(error) => request.refuse(JoinRefusal::Failed(error.to_string())),
    }
}

/// Commits the node's membership, or verifies it for a certificate renewal.
async fn commit(consensus: &Consensus, request: &AdmissionRequest) -> Result<(), JoinRefusal> {
    if request.method != JoinMethod::Certificate {
        if request.node.description.is_witness {
            check_witness(&consensus.state().borrow(), request).map_err(JoinRefusal::Failed)?;
        }
        return change(consensus, Command::AdmitNode(Box::new(request.node.clone()))).await;
    }
    // A holder of the CA key can sign a certificate for any node ID, so a renewal must also match
    // an existing member's key.
    let id = request.node.id;
    let known = || consensus.state().borrow().node(id).map(|node| node.key);
    if known().is_none() {
        // This manager may be behind.
        let description = request.node.description.clone();
        change(consensus, Command::DescribeNode { id, description }).await?;
    }
    match known() {
        Some(key) if key == request.node.key => Ok(()),
        Some(_) => Err(JoinRefusal::SameIdentity),
        None => Err(JoinRefusal::Busy),
    }
}

fn check_witness(state: &ClusterState, request: &AdmissionRequest) -> Result<(), String> {
    if request.method == JoinMethod::Token(Role::Worker) {
        return Err("a witness needs the manager token: run `docker swarm join-token -q manager`"
            .to_owned());
    }
    check_witness_host(state, &[request.from])?;
    check_witness_host(state, &request.node.description.addresses)
}

/// Rejects a witness that the cluster hosts itself: the loss of that node would cost two votes.
/// The firewall already keeps containers on local networks from the cluster port.
pub(crate) fn check_witness_host(
    state: &ClusterState,
    addresses: &[SocketAddr],
) -> Result<(), String> {
    for ip in addresses.iter().map(|address| address.ip().to_canonical()) {
        let local = || ip.is_loopback().then(|| "a manager".to_owned());
        if let Some(owner) = state.address_owner(ip).or_else(local) {
            return Err(format!(
                "a witness must run outside the cluster, but {ip} belongs to {owner}"
            ));
        }
    }
    Ok(())
}

async fn change(consensus: &Consensus, command: Command) -> Result<(), JoinRefusal> {
    let outcomes = consensus
        .propose(vec![command])
        .await
        .map_err(|error| JoinRefusal::Failed(error.to_string()))?;
    match outcomes.into_iter().next() {
        Some(Ok(_)) => Ok(()),
        Some(Err(Rejection::NodeRemoved { .. })) => Err(JoinRefusal::Removed),
        Some(Err(rejection)) => Err(JoinRefusal::Failed(rejection.to_string())),
        None => Err(JoinRefusal::Failed("the cluster did not respond".to_owned())),
    }
}

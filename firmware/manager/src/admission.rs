//! Admits nodes: commits the requests that peering has authenticated, and signs certificates.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, Command, Entry, Feature, Rejection, Role, format};
use bramble_peering::{AdmissionRequest, JoinMethod, JoinRefusal, Peering};
use bramble_threads::JoinSet;
use tokio::{
    sync::{Mutex, mpsc},
    time::timeout,
};

use crate::consensus::Consensus;

/// Maximum concurrent admissions.
const MAX_CONCURRENT_ADMISSIONS: usize = 16;
/// How long a follower waits to see an admission in its own state.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves join requests until the channel closes.
pub(crate) async fn run(
    consensus: Consensus,
    peering: Peering,
    mut requests: mpsc::Receiver<AdmissionRequest>,
) {
    let mut admissions = JoinSet::new();
    // Nodes with the same host name take turns, so that each sees the earlier ones.
    let mut name_locks = BTreeMap::<String, Arc<Mutex<()>>>::new();
    loop {
        tokio::select! {
            request = requests.recv(), if admissions.len() < MAX_CONCURRENT_ADMISSIONS => {
                let Some(request) = request else { return };
                name_locks.retain(|_, name_lock| Arc::strong_count(name_lock) > 1);
                let name = request.node.description.hostname.to_ascii_lowercase();
                let name_lock = Arc::clone(name_locks.entry(name).or_default());
                let task = admit(consensus.clone(), peering.clone(), request);
                admissions.spawn(async move {
                    let _guard = name_lock.lock().await;
                    task.await;
                });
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
    let state = Arc::clone(&consensus.state().borrow());
    let Some(cluster) = state.cluster() else {
        request.refuse(JoinRefusal::NotManager);
        return;
    };
    match request.sign(cluster, peering.clock().now()) {
        Ok(admission) => {
            tracing::info!(%node, from = %request.from, "join request accepted");
            request.admit(admission);
            let mut states = consensus.state().clone();
            let _ = timeout(APPLY_TIMEOUT, states.wait_for(|it| it.node(node).is_some())).await;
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
        let command = admission(&consensus.state().borrow(), request);
        return propose(consensus, command).await;
    }
    // A holder of the CA key can sign a certificate for any node ID, so a renewal must also match
    // an existing member's key.
    let id = request.node.id;
    let member_key = || consensus.state().borrow().node(id).map(|node| node.key);
    if member_key().is_none() {
        // This manager may be behind.
        let description = request.node.description.clone();
        propose(consensus, Command::DescribeNode { id, description }).await?;
    }
    match member_key() {
        Some(key) if key == request.node.key => Ok(()),
        Some(_) => Err(JoinRefusal::SameIdentity),
        None => Err(JoinRefusal::Busy),
    }
}

/// Assigns a unique name if the members and the new node all support that. A node that keeps its
/// name gets the older command, so that the log stays readable for an older release that joins later.
fn admission(state: &ClusterState, request: &AdmissionRequest) -> Command {
    let (node, description) = (Box::new(request.node.clone()), &request.node.description);
    let named = Command::AdmitNamedNode(node.clone(), request.name.clone());
    let is_supported = state.supports(Feature::NodeNames)
        && description.capabilities.lacks(&format::used(&named)).is_none();
    let result = |command: &Command| {
        let mut state = state.clone();
        state.apply(&Entry { at: Default::default(), commands: vec![command.clone()] });
        state.node(request.node.id).cloned()
    };
    let plain = Command::AdmitNode(node);
    let is_needed = !description.is_witness && result(&named) != result(&plain);
    if is_supported && is_needed { named } else { plain }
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

async fn propose(consensus: &Consensus, command: Command) -> Result<(), JoinRefusal> {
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

//! Lets boards in: commits what peering has checked, and signs.

use bramble_cluster::{Command, Rejection};
use bramble_peering::{AdmissionRequest, JoinMethod, JoinRefusal, Peering};
use bramble_threads::JoinSet;
use tokio::sync::mpsc;

use crate::consensus::Consensus;

/// Admissions that are committed at the same time.
const ADMISSIONS: usize = 16;

/// Answers admissions for ever.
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

/// Makes the board a member. One that is a member, and only needs its next certificate, is.
async fn commit(consensus: &Consensus, request: &AdmissionRequest) -> Result<(), JoinRefusal> {
    if request.method != JoinMethod::Certificate {
        return change(consensus, Command::AdmitNode(Box::new(request.node.clone()))).await;
    }
    // Whoever has the authority's key can sign certificates for any node. That makes a member of none, and he
    // lacks the members' own keys.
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

//! Reconciles the log with the membership after an interrupted bootstrap or merge, or the loss of
//! either.

use std::time::Duration;

use bramble_cluster::{Cluster, NodeId};
use bramble_peering::{Member, Peering};
use tokio::time::timeout;

use crate::consensus::{Consensus, StartError};

/// Timeout for a sole voter to apply its log. That needs no peers, but a busy node may exceed it.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Makes this node's log and membership refer to the same cluster.
///
/// # Errors
/// [`StartError::Lost`] if this node was the only manager and its log is missing.
/// [`StartError::Restore`] if the log's cluster could not be determined in time.
pub(crate) async fn reconcile(consensus: &Consensus, peering: &Peering) -> Result<(), StartError> {
    reconcile_within(TIMEOUT, consensus, peering).await
}

async fn reconcile_within(
    timeout: Duration,
    consensus: &Consensus,
    peering: &Peering,
) -> Result<(), StartError> {
    let member = peering.membership().borrow().member().cloned();
    match member {
        _ if consensus.successor().borrow().is_some() => {}
        Some(member) if consensus.is_dormant() && is_only_manager(&member, consensus.node()) => {
            return consensus.load_successor().then_some(()).ok_or(StartError::Lost);
        }
        Some(member) if consensus.is_sole_voter().await => {
            let cluster = cluster_in_log(timeout, consensus).await;
            if cluster
                .is_ok_and(|cluster| cluster.is_some_and(|cluster| cluster.id != member.cluster))
            {
                finish_merge(consensus, &member).await;
            }
        }
        None if !consensus.is_dormant() => finish_bootstrap(timeout, consensus, peering).await?,
        _ => {}
    }
    Ok(())
}

fn is_only_manager(member: &Member, node: NodeId) -> bool {
    matches!(member.managers.as_slice(), [only] if only.id == node)
}

/// Completes an interrupted merge. A node joins the other cluster before deleting the log of its
/// own unused one, and would otherwise lead that one forever.
async fn finish_merge(consensus: &Consensus, member: &Member) {
    tracing::info!(into = %member.cluster, "discarded the unused cluster's Raft log");
    if let Err(error) = consensus.leave().await {
        tracing::error!(%error, "failed to discard the unused cluster's Raft log");
    }
}

/// Completes an interrupted bootstrap, which left a log but no membership. Installs the membership
/// if the log contains a cluster. Otherwise deletes the log, so that discovery restarts.
async fn finish_bootstrap(
    timeout: Duration,
    consensus: &Consensus,
    peering: &Peering,
) -> Result<(), StartError> {
    if !consensus.is_sole_voter().await {
        tracing::error!(
            "this node has the Raft log of a multi-node cluster but is not a member of it"
        );
        return Ok(());
    }
    if let Some(cluster) = cluster_in_log(timeout, consensus).await? {
        if let Err(error) = peering.adopt(&cluster) {
            tracing::error!(%error, "failed to restore cluster membership from this node's Raft log");
        }
        return Ok(());
    }
    tracing::info!("cluster bootstrap was interrupted; starting it again");
    if let Err(error) = consensus.leave().await {
        tracing::error!(%error, "failed to discard the interrupted bootstrap");
    }
    Ok(())
}

/// The cluster whose log this node holds; `None` if the log names none.
async fn cluster_in_log(
    time_limit: Duration,
    consensus: &Consensus,
) -> Result<Option<Cluster>, StartError> {
    let (mut state, mut leadership) = (consensus.state(), consensus.leadership());
    let is_found = async { state.wait_for(|it| it.cluster().is_some()).await.is_ok() };
    // A leader has applied its whole log. Only then is a missing cluster conclusive.
    let is_applied = async { leadership.wait_for(|it| it.is_leader_here).await.is_ok() };
    let is_ready = async {
        tokio::select! { is_ready = is_found => is_ready, is_ready = is_applied => is_ready }
    };
    if !timeout(time_limit, is_ready).await.unwrap_or(false) {
        let reason = format!("the Raft log was not applied within {time_limit:?}");
        return Err(StartError::Restore { reason });
    }
    Ok(consensus.state().borrow().cluster().cloned())
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, path::Path};

    use bramble_cluster::{Command, NodeDescription, Peer, Timestamp};
    use bramble_peering::{ClusterDraft, ClusterKey, Discovery, PeeringConfig};

    use super::*;
    use crate::handle::consensus_config;

    async fn start_node(directory: &Path) -> (Consensus, Peering) {
        let config = PeeringConfig {
            directory: directory.join("peering"),
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            cluster_key: Some(ClusterKey::from_bytes([1; 32])),
            requests_approval: false,
            discovery: Discovery::Off,
            description: NodeDescription::default(),
            built_at: Timestamp::from_millis(1_700_000_000_000),
        };
        let peering = Peering::start(config).await.expect("peering starts");
        let config = directory.join("consensus");
        let consensus = Consensus::start(consensus_config(config, &peering)).await;
        (consensus.expect("the consensus starts"), peering)
    }

    #[tokio::test]
    async fn a_slow_replay_is_not_mistaken_for_an_interrupted_bootstrap() {
        let directory = tempfile::tempdir().unwrap();
        let (consensus, peering) = start_node(directory.path()).await;
        let ClusterDraft { cluster, node } = peering.draft_cluster().expect("draft a cluster");
        let id = cluster.id;
        let command = Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) };
        consensus.bootstrap(vec![command]).await.expect("bootstrap the cluster");
        consensus.shutdown().await;
        drop(consensus);
        peering.shut_down().await;

        let (consensus, peering) = start_node(directory.path()).await;
        // With a zero timeout, almost nothing has been applied.
        if let Err(error) = reconcile_within(Duration::ZERO, &consensus, &peering).await {
            assert!(!error.is_corruption(), "{error}");
        }
        reconcile(&consensus, &peering).await.expect("reconciliation succeeds");
        assert_eq!(peering.membership().borrow().member().map(|it| it.cluster), Some(id));
    }

    #[tokio::test]
    async fn a_missing_log_is_lost_unless_it_was_discarded_for_a_successor() {
        for successor in [None, Some(NodeId::from_random(2))] {
            let directory = tempfile::tempdir().unwrap();
            let (consensus, peering) = start_node(directory.path()).await;
            let ClusterDraft { cluster, node } = peering.draft_cluster().unwrap();
            let command = Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) };
            consensus.bootstrap(vec![command]).await.unwrap();
            reconcile(&consensus, &peering).await.unwrap();
            let addresses = vec![(Ipv4Addr::LOCALHOST, 1).into()];
            peering.directory().set_managers(&[Peer { id: consensus.node(), addresses }]);
            while !is_only_manager(
                peering.membership().borrow().member().unwrap(),
                consensus.node(),
            ) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            consensus.leadership().wait_for(|it| it.voters.len() == 1).await.unwrap();
            assert!(successor.is_none_or(|peer| consensus.yield_to(peer, &mut false)));
            consensus.shutdown().await;
            drop(consensus);
            peering.shut_down().await;
            std::fs::remove_dir_all(directory.path().join("consensus/log")).unwrap();

            let (consensus, peering) = start_node(directory.path()).await;
            let result = reconcile(&consensus, &peering).await;
            assert_eq!(matches!(result, Err(StartError::Lost)), successor.is_none());
            assert_eq!(*consensus.successor().borrow(), successor);
        }
    }
}

//! **Replicas agree.** Every voter that has applied the same entries holds the same state, whether
//! it applied them one by one or installed a snapshot.

use bramble_cluster::{ClusterState, snapshot};

use super::check_result::{CheckResult, violation};

const NAME: &str = "replicas_agree";

pub(super) fn check(replica: &ClusterState, leader: &ClusterState) -> CheckResult {
    if replica.version() != leader.version() {
        return Ok(());
    }
    if replica != leader {
        let version = leader.version();
        return violation(NAME, format!("two replicas differ at version {version}"));
    }
    Ok(())
}

/// The thorough check for a converged cluster: snapshots are identical and round-trip.
pub(in super::super) fn check_bytes(replica: &ClusterState, leader: &ClusterState) -> CheckResult {
    check(replica, leader)?;
    let bytes = snapshot::encode(replica);
    if replica.version() == leader.version() && bytes != snapshot::encode(leader) {
        return violation(NAME, "equal states have different snapshots".to_owned());
    }
    match snapshot::decode(&bytes) {
        Ok(state) if state == *replica => Ok(()),
        Ok(_) => violation(NAME, "a snapshot decodes to a different state".to_owned()),
        Err(error) => violation(NAME, format!("failed to decode a snapshot: {error}")),
    }
}

use std::sync::Arc;

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterSpec, Command, JoinSecrets, NodeAdmission,
    NodeDescription, NodeId, NodeSpec, Timestamp, Version,
};

use super::*;
use crate::consensus::ConsensusConfig;

/// Starts a node without reachable peers.
async fn start(directory: &std::path::Path) -> Consensus {
    let config = ConsensusConfig {
        node: NodeId::from_random(1),
        directory: directory.join("consensus"),
        key: DiskKey::derive(b"node key"),
        dial: Arc::new(|_| Box::pin(async { Err(std::io::ErrorKind::NotFound.into()) })),
        trusts: Arc::new(|_| true),
        managers: Arc::new(Vec::new),
        reported_time: Arc::new(Timestamp::default),
        wall_clock: Arc::new(|| Timestamp::from_millis(1_800_000_000_000)),
        runtime: tokio::runtime::Handle::current(),
    };
    Consensus::start(config).await.expect("startup succeeds")
}

fn bootstrap_command() -> Command {
    let id = NodeId::from_random(1);
    let cluster = Cluster {
        id: ClusterId::from_random(1),
        bootstrap_node: id,
        version: Version(0),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: ClusterSpec::default(),
        authority: CertificateAuthority { certificate: vec![1], private_key: vec![2] },
        join_secrets: JoinSecrets { worker: [1; 16], manager: [2; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    };
    let (spec, description) = (NodeSpec::default(), NodeDescription::default());
    let node = NodeAdmission { id, spec, description, key: Default::default() };
    Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) }
}

async fn is_bootstrapped(consensus: &Consensus) -> bool {
    let mut state = consensus.state();
    let bootstrapped = state.wait_for(|state| state.cluster().is_some());
    tokio::time::timeout(std::time::Duration::from_secs(10), bootstrapped).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_log_waits_for_its_key_and_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = start(directory.path()).await;
    consensus.bootstrap(vec![bootstrap_command()]).await.expect("bootstrap the cluster");
    let (first, second) = (UnlockKey([1; 32]), UnlockKey([2; 32]));
    for key in [&first, &second] {
        consensus.set_lock(Some(key)).await.expect("enable autolock");
        assert!(!consensus.is_locked(), "an unlocked manager stays unlocked");
    }
    consensus.shutdown().await;
    drop(consensus);

    let consensus = start(directory.path()).await;
    assert!(consensus.is_locked() && consensus.is_dormant());
    assert!(consensus.state().borrow().cluster().is_none(), "the state is empty");
    assert!(matches!(consensus.unlock(&first).await, Err(UnlockError::WrongKey)));
    assert!(consensus.is_locked());
    consensus.unlock(&second).await.expect("the key is correct");
    assert!(is_bootstrapped(&consensus).await);
    assert!(matches!(consensus.unlock(&second).await, Err(UnlockError::NotLocked)));
    consensus.set_lock(None).await.unwrap();
    consensus.shutdown().await;
    drop(consensus);

    let consensus = start(directory.path()).await;
    assert!(!consensus.is_locked() && is_bootstrapped(&consensus).await);
    consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_during_reencryption_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = start(directory.path()).await;
    consensus.bootstrap(vec![bootstrap_command()]).await.expect("bootstrap the cluster");
    consensus.shutdown().await;
    drop(consensus);
    // A partial copy with its autolock file.
    let staging = directory.path().join("consensus.anew");
    std::fs::create_dir_all(staging.join("log")).unwrap();
    std::fs::write(staging.join("lock"), b"half").unwrap();
    let consensus = start(directory.path()).await;
    assert!(!consensus.is_locked() && is_bootstrapped(&consensus).await);
    assert!(!staging.exists(), "the partial copy is removed");
    consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_without_a_checksum_opens_and_gets_one() {
    let directory = tempfile::tempdir().unwrap();
    let (key, wrong) = (UnlockKey([1; 32]), UnlockKey([2; 32]));
    let consensus = start(directory.path()).await;
    consensus.bootstrap(vec![bootstrap_command()]).await.expect("bootstrap the cluster");
    consensus.set_lock(Some(&key)).await.expect("enable autolock");
    consensus.shutdown().await;
    drop(consensus);
    // Release 7c80296 writes the encrypted secret to a new file, with no attribute.
    let path = directory.path().join("consensus/lock");
    let mut bytes = std::fs::read(&path).unwrap();
    assert!(LogSecret::unlock(&bytes, &key).is_some(), "that release reads the whole file");
    bramble_durable::write(&path, &bytes).unwrap();

    let consensus = start(directory.path()).await;
    assert!(matches!(consensus.unlock(&wrong).await, Err(UnlockError::WrongKey)));
    consensus.unlock(&key).await.expect("the key is correct");
    assert!(is_bootstrapped(&consensus).await);
    consensus.shutdown().await;
    drop(consensus);

    bytes[20] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let consensus = start(directory.path()).await;
    assert!(matches!(consensus.unlock(&key).await, Err(UnlockError::Corrupt)));
    assert!(consensus.is_locked());
    consensus.shutdown().await;
}

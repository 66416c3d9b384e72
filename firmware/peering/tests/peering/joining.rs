//! Joining by cluster key and by token.

use std::time::Duration;

use bramble_cluster::{NodeId, Peer, Role};
use bramble_peering::{
    JoinError, JoinMethod, JoinRefusal, JoinToken, JoinTokens, MemberStatus, Membership, Protocol,
};
use tokio::io::AsyncReadExt;

use crate::test_nodes::{KEY, Manager, OTHER_KEY, TestNode, send, with_state, with_timeout};

#[tokio::test]
async fn a_node_with_the_key_joins_and_connects_both_ways() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    assert!(node.is_member());
    assert_eq!(manager.requests(), [(node.id(), JoinMethod::Key)]);
    let description = node.peering.description();
    assert_eq!(description.addresses, [node.peering.listen_address()]);
    assert_eq!(node.peering.directory().managers(), [manager.peer()]);

    let mut incoming = manager.peering().incoming(Protocol::Session).expect("take the queue");
    assert!(manager.peering().incoming(Protocol::Session).is_none());
    let mut client = node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    let mut server =
        with_timeout("the connection", incoming.recv()).await.expect("the channel is open");
    assert_eq!((client.peer(), server.peer()), (manager.node.id(), node.id()));
    send(&mut client, &[1]).await?;
    assert_eq!(server.read_u8().await?, 1);
    let (long, mut received) = (vec![7; 1_000_000], vec![0; 1_000_000]);
    tokio::try_join!(send(&mut server, &long), client.read_exact(&mut received))?;
    assert!(received == long);

    // The manager learnt the node's address from the connection.
    let mut outgoing = node.peering.incoming(Protocol::Raft).expect("take the queue");
    manager.peering().connect_to(node.id(), Protocol::Raft).await?;
    assert_eq!(
        with_timeout("the reverse connection", outgoing.recv())
            .await
            .expect("the channel is open")
            .peer(),
        manager.node.id()
    );
    Ok(())
}

#[tokio::test]
async fn membership_survives_a_restart() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let (id, membership) = (node.id(), node.peering.membership().borrow().clone());
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    assert_eq!(node.id(), id);
    assert_eq!(*node.peering.membership().borrow(), membership);
    // The manager list survives too.
    assert_eq!(node.peering.directory().managers(), [manager.peer()]);
    let _incoming = manager.peering().incoming(Protocol::Session);
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    Ok(())
}

#[tokio::test]
async fn a_node_with_another_key_never_joins() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let untrusted = TestNode::new(Some(OTHER_KEY)).await?;
    let keyless = TestNode::new(None).await?;
    for _ in 0..5 {
        let refused = untrusted.peering.join(&manager.peer()).await;
        let Err(JoinError::Refused { refusal: JoinRefusal::NotProven, .. }) = refused else {
            panic!("expected a rejection, got {refused:?}");
        };
        let refused = keyless.peering.join(&manager.peer()).await;
        assert!(matches!(refused, Err(JoinError::NoKey)), "{refused:?}");
    }
    assert_eq!(*untrusted.peering.membership().borrow(), Membership::Discovering);
    assert!(manager.requests().is_empty(), "the request must not reach the manager");
    Ok(())
}

#[tokio::test]
async fn repeated_wrong_keys_are_throttled() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let untrusted = TestNode::new(Some(OTHER_KEY)).await?;
    let mut refusals = 0;
    for _ in 0..60 {
        let refused = untrusted.peering.join(&manager.peer()).await;
        refusals += usize::from(matches!(refused, Err(JoinError::Refused { .. })));
    }
    assert!((20..40).contains(&refusals), "{refusals} of 60 attempts were checked");
    // The throttle expires.
    with_timeout("the throttle to expire", async {
        while !matches!(
            untrusted.peering.join(&manager.peer()).await,
            Err(JoinError::Refused { .. })
        ) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_token_admits_a_node_with_its_role() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(None).await?;
    let tokens = with_state(&manager.state, |state| JoinTokens::of(&state.cluster));
    let addresses = [manager.peering().listen_address()];
    let (worker, other) = (TestNode::new(None).await?, TestNode::new(Some(KEY)).await?);
    // Round-trip through text, as a user would.
    let token: JoinToken = tokens.worker.to_string().parse()?;
    worker.peering.join_with_token(&token, &addresses).await?;
    other.peering.join_with_token(&tokens.manager, &addresses).await?;
    assert_eq!(
        manager.requests(),
        [
            (worker.id(), JoinMethod::Token(Role::Worker)),
            (other.id(), JoinMethod::Token(Role::Manager))
        ]
    );
    let again = worker.peering.join_with_token(&tokens.manager, &addresses).await;
    assert!(matches!(again, Err(JoinError::AlreadyMember)), "{again:?}");
    Ok(())
}

#[tokio::test]
async fn a_rotated_token_is_refused() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(None).await?;
    let old = with_state(&manager.state, |state| JoinTokens::of(&state.cluster));
    let new = bramble_peering::authority::generate_join_secrets()?;
    let new = with_state(&manager.state, |state| {
        state.cluster.join_secrets.worker = new.worker;
        manager.peering().set_join_secrets(Some(state.cluster.join_secrets.clone()));
        JoinTokens::of(&state.cluster)
    });
    assert_eq!(old.manager, new.manager);
    let addresses = [manager.peering().listen_address()];
    let node = TestNode::new(None).await?;
    let refused = node.peering.join_with_token(&old.worker, &addresses).await;
    let is_refused =
        matches!(refused, Err(JoinError::Refused { refusal: JoinRefusal::NotProven, .. }));
    assert!(is_refused, "{refused:?}");
    assert!(!node.is_member());
    // The other role's token and the new token are valid.
    TestNode::new(None).await?.peering.join_with_token(&old.manager, &addresses).await?;
    node.peering.join_with_token(&new.worker, &addresses).await?;
    Ok(())
}

#[tokio::test]
async fn a_token_is_not_presented_to_another_cluster() -> anyhow::Result<()> {
    let (manager, other) = (Manager::bootstrap(None).await?, Manager::bootstrap(None).await?);
    let token = with_state(&other.state, |state| JoinTokens::of(&state.cluster)).worker;
    let node = TestNode::new(None).await?;
    let addresses = [manager.peering().listen_address()];
    let refused = node.peering.join_with_token(&token, &addresses).await;
    assert!(refused.as_ref().is_err_and(JoinError::is_of_another_cluster), "{refused:?}");
    assert!(!node.is_member());
    let unreachable = node.peering.join_with_token(&token, &["127.0.0.1:1".parse()?]).await;
    assert!(
        unreachable.as_ref().is_err_and(|error| !error.is_of_another_cluster()),
        "{unreachable:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_worker_redirects_to_the_managers() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let worker = manager.join_new_node(KEY).await?;
    let node = TestNode::new(Some(KEY)).await?;
    node.peering.join(&worker.peer()).await?;
    assert!(node.is_member());
    // A node with the wrong key gets no redirect.
    let untrusted = TestNode::new(Some(OTHER_KEY)).await?;
    let refused = untrusted.peering.join(&worker.peer()).await;
    let is_refused =
        matches!(refused, Err(JoinError::Refused { refusal: JoinRefusal::NotProven, .. }));
    assert!(is_refused, "{refused:?}");
    // A worker knows no join secrets.
    let token = with_state(&manager.state, |state| JoinTokens::of(&state.cluster)).worker;
    let addresses = [worker.peering.listen_address()];
    let refused = TestNode::new(None).await?.peering.join_with_token(&token, &addresses).await;
    let is_refused =
        matches!(refused, Err(JoinError::Refused { refusal: JoinRefusal::NotManager, .. }));
    assert!(is_refused, "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_worker_without_known_managers_fails_the_join() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let worker = manager.join_new_node(KEY).await?;
    worker.peering.directory().set_managers(&[]);
    let node = TestNode::new(Some(KEY)).await?;
    let refused = node.peering.join(&worker.peer()).await;
    assert!(matches!(refused, Err(JoinError::NoManager { .. })), "{refused:?}");
    // A redirect loop terminates.
    worker.peering.directory().set_managers(&[worker.peer(), worker.peer()]);
    let refused = with_timeout("the join to fail", node.peering.join(&worker.peer())).await;
    assert!(matches!(refused, Err(JoinError::NoManager { .. })), "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_node_without_a_cluster_cannot_be_joined() -> anyhow::Result<()> {
    let (one, other) = (TestNode::new(Some(KEY)).await?, TestNode::new(Some(KEY)).await?);
    let refused = one.peering.join(&other.peer()).await;
    assert!(matches!(refused, Err(JoinError::Unreachable(_))), "{refused:?}");
    let unreachable_peer = Peer { id: NodeId::from_random(9), addresses: Vec::new() };
    let refused = one.peering.join(&unreachable_peer).await;
    assert!(matches!(refused, Err(JoinError::Unreachable(_))), "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_cluster_merges_into_another() -> anyhow::Result<()> {
    let (older, younger) =
        (Manager::bootstrap(Some(KEY)).await?, Manager::bootstrap(Some(KEY)).await?);
    let own = younger.peering().membership().borrow().clone();
    let refused = younger.peering().join(&older.peer()).await;
    assert!(matches!(refused, Err(JoinError::AlreadyMember)), "{refused:?}");
    let membership = younger.peering().request_membership(&older.peer()).await?;
    assert_eq!(*younger.peering().membership().borrow(), own, "nothing is taken yet");
    assert_eq!(membership.cluster(), with_state(&older.state, |state| state.cluster.id));
    younger.peering().install_membership(membership)?;
    let member =
        younger.peering().membership().borrow().member().cloned().expect("the node is a member");
    assert_eq!(member.cluster, with_state(&older.state, |state| state.cluster.id));
    assert_eq!(member.bootstrapped_at, with_state(&older.state, |state| state.cluster.created_at));
    let _incoming = older.peering().incoming(Protocol::Session);
    younger.peering().connect_to(older.node.id(), Protocol::Session).await?;
    Ok(())
}

/// Otherwise the node would look like a sole manager that has lost its log, and never start again.
#[tokio::test]
async fn a_merged_node_is_not_saved_as_a_manager_of_its_new_cluster() -> anyhow::Result<()> {
    let (older, younger) =
        (Manager::bootstrap(Some(KEY)).await?, Manager::bootstrap(Some(KEY)).await?);
    let membership = younger.peering().request_membership(&older.peer()).await?;
    younger.peering().install_membership(membership)?;
    // The old log reports this until the daemon exits. Wait longer than the save delay.
    younger.peering().directory().set_managers(&[younger.peer()]);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let member =
        younger.peering().membership().borrow().member().cloned().expect("the node is a member");
    assert!(member.managers.iter().all(|it| it.id != younger.node.id()), "{:?}", member.managers);
    Ok(())
}

#[tokio::test]
async fn a_node_can_rejoin_after_leaving() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    node.peering.leave()?;
    assert!(!node.is_member());
    let remaining = node.peering.connect_to(manager.node.id(), Protocol::Session).await;
    assert!(remaining.is_err());
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    assert!(!node.is_member(), "the node is still not a member after a restart");
    node.peering.join(&manager.peer()).await?;
    manager.peering().set_status(MemberStatus::default());
    Ok(())
}

#[tokio::test]
async fn a_node_with_a_corrupt_membership_rejoins_with_the_same_identity() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let id = node.id();
    let directory = node.stop().await;
    std::fs::write(directory.path().join("membership"), b"scribble")?;
    let node = TestNode::on(directory, Some(KEY)).await?;
    assert_eq!((node.id(), node.is_member()), (id, false));
    node.peering.join(&manager.peer()).await?;

    // Discarding the identity creates a new node without a membership.
    let directory = node.stop().await;
    bramble_peering::forget_identity(directory.path())?;
    let node = TestNode::on(directory, Some(KEY)).await?;
    assert!(node.id() != id && !node.is_member());
    node.peering.join(&manager.peer()).await?;
    Ok(())
}

#[tokio::test]
async fn the_manager_list_is_saved_only_when_it_changes() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let file = node.directory.path().join("membership");
    let before = std::fs::metadata(&file)?.modified()?;
    let directory = node.peering.directory();
    // An additional address causes no write.
    directory.confirm(manager.node.id(), "10.0.0.9:7420".parse()?);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(std::fs::metadata(&file)?.modified()?, before);
    let other = Peer { id: NodeId::from_random(9), addresses: vec!["10.0.0.7:7420".parse()?] };
    directory.set_managers(&[manager.peer(), other.clone()]);
    with_timeout("the change to be written", async {
        while std::fs::metadata(&file).and_then(|data| data.modified()).ok() == Some(before) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    assert!(node.peering.directory().managers().contains(&other));
    Ok(())
}

#[tokio::test]
async fn a_rotated_cluster_key_is_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    for member in [manager.peering(), &node.peering] {
        member.set_cluster_key(OTHER_KEY);
    }
    let (attacker, newcomer) =
        (TestNode::new(Some(KEY)).await?, TestNode::new(Some(OTHER_KEY)).await?);
    let refused = attacker.peering.join(&manager.peer()).await;
    let is_refused =
        matches!(refused, Err(JoinError::Refused { refusal: JoinRefusal::NotProven, .. }));
    assert!(is_refused, "{refused:?}");
    newcomer.peering.join(&manager.peer()).await?;
    // A restarted member uses the new key although the old one is configured.
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    node.peering.directory().set_managers(&[manager.peer()]);
    let late = TestNode::new(Some(OTHER_KEY)).await?;
    late.peering.join(&node.peer()).await?;
    Ok(())
}

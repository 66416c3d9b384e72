//! Tests of certificate renewal before and after expiry.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_peering::{
    JoinMethod, Member, MemberList, NodeCertificate, Protocol, authority::BACK_DATED,
};
use tokio::io::AsyncReadExt;

use crate::test_nodes::{KEY, Manager, TestNode, eventually, send, with_state, with_timeout};

fn member(node: &TestNode) -> Arc<Member> {
    node.peering.membership().borrow().member().cloned().expect("the node is a member")
}

#[tokio::test]
async fn a_certificate_is_renewed_at_two_thirds_of_its_life() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    // Backdated by a day and valid for half a day plus 3 s, so renewal is due in 2 s.
    with_state(&manager.state, |state| state.lifetime = BACK_DATED / 2 + Duration::from_secs(3));
    let start = Instant::now();
    let node = manager.join_new_node(KEY).await?;
    let mut incoming = manager.peering().incoming(Protocol::Session).expect("take the queue");
    let mut client = node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    let mut server = incoming.recv().await.expect("the channel is open");
    let first = member(&node);

    eventually("the certificate is renewed", || member(&node) != first).await;
    let elapsed = start.elapsed();
    let range = Duration::from_secs(1)..Duration::from_secs(6);
    assert!(range.contains(&elapsed), "{elapsed:?}");
    assert!(manager.requests().contains(&(node.id(), JoinMethod::Certificate)));
    // Existing connections survive, and new ones use the new certificate.
    send(&mut client, &[1]).await?;
    assert_eq!(server.read_u8().await?, 1);
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    let renewed = member(&node);
    assert_eq!(renewed.cluster, first.cluster);
    Ok(())
}

#[tokio::test]
async fn a_manager_renews_its_own_certificate() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let first = member(&manager.node);
    with_state(&manager.state, |state| state.lifetime = BACK_DATED / 2 + Duration::from_secs(3));
    // The first manager's certificate is long-lived, so use a node whose renewal is due.
    let cluster = with_state(&manager.state, |state| state.cluster.clone());
    let node = manager.join_new_node(KEY).await?;
    node.peering.leave()?;
    assert_eq!(member(&manager.node), first);
    // Once that node is a manager, it holds the CA and renews locally.
    node.peering.join(&manager.peer()).await?;
    node.peering.directory().set_managers(&[]);
    let before = member(&node);
    let mut admissions = node.peering.admissions().expect("take the queue");
    node.peering
        .set_status(bramble_peering::MemberStatus { is_manager: true, ..Default::default() });
    let request =
        with_timeout("the renewal", admissions.recv()).await.expect("the channel is open");
    assert_eq!((request.node.id, request.method), (node.id(), JoinMethod::Certificate));
    let admission = request.sign(&cluster, node.peering.clock().now())?;
    request.admit(admission);
    eventually("the certificate is renewed", || member(&node) != before).await;
    Ok(())
}

#[tokio::test]
async fn an_expired_certificate_is_valid_only_for_renewal() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    with_state(&manager.state, |state| {
        state.lifetime = Duration::from_secs(2);
        state.is_renewing = false;
    });
    let node = manager.join_new_node(KEY).await?;
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let refused = node.peering.connect_to(manager.node.id(), Protocol::Session).await;
    assert!(refused.is_err(), "the certificate has expired");
    // The node renews when it returns from a long outage.
    let directory = node.stop().await;
    with_state(&manager.state, |state| {
        state.lifetime = Duration::from_secs(3_600);
        state.is_renewing = true;
    });
    let node = TestNode::on(directory, Some(KEY)).await?;
    with_timeout("the next certificate", async {
        while node.peering.connect_to(manager.node.id(), Protocol::Session).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(manager.requests().last(), Some(&(node.id(), JoinMethod::Certificate)));
    Ok(())
}

/// Expired certificates model any long outage, of one node or all, and any clock error.
#[tokio::test]
async fn known_members_reconnect_with_expired_certificates() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    with_state(&manager.state, |state| {
        state.lifetime = Duration::from_secs(1);
        state.is_renewing = false;
    });
    let (one, other) = (manager.join_new_node(KEY).await?, manager.join_new_node(KEY).await?);
    let keys = with_state(&manager.state, |state| state.members.clone());
    for node in [&one, &other] {
        node.peering.set_members(MemberList { keys: keys.clone(), ..MemberList::default() });
    }
    let directories = [one.stop().await, other.stop().await];
    tokio::time::sleep(Duration::from_secs(3)).await;
    let [one, other] = directories.map(|directory| TestNode::on(directory, Some(KEY)));
    let (one, other) = (one.await?, other.await?);
    let now = one.peering.clock().now();
    let presented = NodeCertificate::verify(&member(&one).certificate, &member(&one).authority)?;
    assert!(presented.has_expired(now), "the certificate is not renewed");
    let _incoming = other.peering.incoming(Protocol::Raft);
    one.peering.connect(&other.peer(), Protocol::Raft).await?;
    Ok(())
}

#[tokio::test]
async fn a_new_manager_is_saved_without_delay() -> anyhow::Result<()> {
    let first = Manager::bootstrap(Some(KEY)).await?;
    let successor = first.join_new_node(KEY).await?;
    first.peering().directory().set_managers(&[successor.peer()]);
    // No timer may be involved: a demoted node can lose power at any moment.
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    let saved = Vec::from_iter(member(&first.node).managers.iter().map(|peer| peer.id));
    assert_eq!(saved, [successor.id()]);
    Ok(())
}

//! Tests of CA rotation in a running cluster.

use bramble_cluster::{FormerAuthority, MappedAuthority};
use bramble_peering::{
    Protocol,
    authority::{self, fingerprint},
};

use crate::test_nodes::{KEY, Manager, TestNode, eventually, with_state, with_timeout};

/// The CA that the cluster currently requires.
fn required_authority(manager: &Manager) -> MappedAuthority {
    with_state(&manager.state, |state| {
        let digest = fingerprint(&state.cluster.authority.certificate);
        let former = state.cluster.former_authorities.iter().filter(|former| former.is_trusted);
        MappedAuthority { digest, former: u32::try_from(former.count()).expect("the number fits") }
    })
}

fn replace(manager: &Manager) -> anyhow::Result<()> {
    with_state(&manager.state, |state| {
        let next = authority::create_successor(&state.cluster)?;
        let replaced = std::mem::replace(&mut state.cluster.authority, next.authority);
        let (certificate, replaced_by) = (replaced.certificate, next.digest);
        let former =
            FormerAuthority { certificate, replaced_by, successor: next.link, is_trusted: true };
        state.cluster.former_authorities.insert(0, former);
        Ok(())
    })
}

/// The CA that signed a node's certificate.
fn signer(node: &TestNode) -> Option<bramble_cluster::Digest> {
    node.peering.description().authority
}

async fn follow(manager: &Manager, node: &TestNode) {
    let desired = required_authority(manager);
    node.peering.set_authority(Some(desired));
    eventually("the node has a certificate from the new CA", || {
        signer(node) == Some(desired.digest)
    })
    .await;
}

async fn connect_both_ways(manager: &Manager, node: &TestNode) -> anyhow::Result<()> {
    let client = node.peering.connect(&manager.peer(), Protocol::Session).await?;
    let server = manager.peering().connect(&node.peer(), Protocol::Session).await?;
    drop((client, server));
    Ok(())
}

#[tokio::test]
async fn nodes_adopt_a_new_ca_one_by_one_even_after_missed_rotations() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let (early, late) = (manager.join_new_node(KEY).await?, manager.join_new_node(KEY).await?);
    let _queues = [&manager.node, &early].map(|it| it.peering.incoming(Protocol::Session));
    connect_both_ways(&manager, &early).await?;
    assert_eq!(signer(&early), None, "the CA has never been rotated");
    let directory = late.stop().await;

    for _ in 0..2 {
        replace(&manager)?;
        manager.peering().set_authority(Some(required_authority(&manager)));
        // Connect when only one side has the new CA, then when both do.
        follow(&manager, &manager.node).await;
        with_timeout("both connections", connect_both_ways(&manager, &early)).await?;
        follow(&manager, &early).await;
        with_timeout("both connections", connect_both_ways(&manager, &early)).await?;
    }

    // This node missed both rotations and knows only a retired CA.
    let late = TestNode::on(directory, Some(KEY)).await?;
    let _queue = late.peering.incoming(Protocol::Session);
    with_timeout("both connections", connect_both_ways(&manager, &late)).await?;
    follow(&manager, &late).await;
    with_timeout("both connections", connect_both_ways(&manager, &late)).await?;
    let new = manager.join_new_node(KEY).await?;
    assert!(new.is_member());

    // Stop trusting the previous CAs.
    with_state(&manager.state, |state| {
        state.cluster.former_authorities.iter_mut().for_each(|former| former.is_trusted = false);
    });
    let desired = required_authority(&manager);
    for node in [&manager.node, &early, &late] {
        node.peering.set_authority(Some(desired));
        eventually("the node trusts only the current CA", || {
            let membership = node.peering.membership();
            let membership = membership.borrow();
            let authority = membership.member().map(|member| member.authority.clone());
            authority.is_some_and(|authority| fingerprint(&authority) == desired.digest)
        })
        .await;
    }
    with_timeout("both connections", connect_both_ways(&manager, &early)).await?;
    with_timeout("both connections", connect_both_ways(&manager, &late)).await
}

#[tokio::test]
async fn a_certificate_from_a_distrusted_ca_is_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let _queue = manager.peering().incoming(Protocol::Session);
    node.peering.connect(&manager.peer(), Protocol::Session).await?;
    replace(&manager)?;
    with_state(&manager.state, |state| {
        state.cluster.former_authorities.iter_mut().for_each(|former| former.is_trusted = false);
    });
    manager.peering().set_authority(Some(required_authority(&manager)));
    follow(&manager, &manager.node).await;
    let refused = node.peering.connect(&manager.peer(), Protocol::Session).await;
    assert!(refused.is_err(), "the old CA is no longer trusted");
    Ok(())
}

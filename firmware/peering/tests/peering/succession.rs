//! Tests of CA rotation in a running cluster.

use bramble_cluster::{FormerAuthority, MappedAuthority};
use bramble_peering::{
    Protocol,
    authority::{self, fingerprint},
};

use crate::test_nodes::{KEY, Manager, TestNode, eventually, look, soon};

/// The CA that the cluster currently requires.
fn wanted(manager: &Manager) -> MappedAuthority {
    look(&manager.ledger, |book| {
        let digest = fingerprint(&book.cluster.authority.certificate);
        let former = book.cluster.former_authorities.iter().filter(|former| former.is_trusted);
        MappedAuthority { digest, former: u32::try_from(former.count()).expect("the number fits") }
    })
}

fn replace(manager: &Manager) -> anyhow::Result<()> {
    look(&manager.ledger, |book| {
        let next = authority::succeed(&book.cluster)?;
        let replaced = std::mem::replace(&mut book.cluster.authority, next.authority);
        let (certificate, replaced_by) = (replaced.certificate, next.digest);
        let former =
            FormerAuthority { certificate, replaced_by, successor: next.link, is_trusted: true };
        book.cluster.former_authorities.insert(0, former);
        Ok(())
    })
}

/// The CA that signed a node's certificate.
fn signer(node: &TestNode) -> Option<bramble_cluster::Digest> {
    node.peering.description().authority
}

async fn follow(manager: &Manager, node: &TestNode) {
    let wanted = wanted(manager);
    node.peering.set_authority(Some(wanted));
    eventually("the node has a certificate from the new CA", || {
        signer(node) == Some(wanted.digest)
    })
    .await;
}

async fn meet(manager: &Manager, node: &TestNode) -> anyhow::Result<()> {
    let there = node.peering.connect(&manager.peer(), Protocol::Session).await?;
    let here = manager.peering().connect(&node.peer(), Protocol::Session).await?;
    drop((there, here));
    Ok(())
}

#[tokio::test]
async fn nodes_adopt_a_new_ca_one_by_one_even_after_missed_rotations() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let (early, late) = (manager.joined_by(KEY).await?, manager.joined_by(KEY).await?);
    let _queues = [&manager.node, &early].map(|it| it.peering.incoming(Protocol::Session));
    meet(&manager, &early).await?;
    assert_eq!(signer(&early), None, "the CA has never been rotated");
    let directory = late.off().await;

    for _ in 0..2 {
        replace(&manager)?;
        manager.peering().set_authority(Some(wanted(&manager)));
        // Connect when only one side has the new CA, then when both do.
        follow(&manager, &manager.node).await;
        soon("the meeting", meet(&manager, &early)).await?;
        follow(&manager, &early).await;
        soon("the meeting", meet(&manager, &early)).await?;
    }

    // This node missed both rotations and knows only a retired CA.
    let late = TestNode::on(directory, Some(KEY)).await?;
    let _queue = late.peering.incoming(Protocol::Session);
    soon("the meeting", meet(&manager, &late)).await?;
    follow(&manager, &late).await;
    soon("the meeting", meet(&manager, &late)).await?;
    let new = manager.joined_by(KEY).await?;
    assert!(new.is_member());

    // Stop trusting the previous CAs.
    look(&manager.ledger, |book| {
        book.cluster.former_authorities.iter_mut().for_each(|former| former.is_trusted = false);
    });
    let wanted = wanted(&manager);
    for node in [&manager.node, &early, &late] {
        node.peering.set_authority(Some(wanted));
        eventually("the node trusts only the current CA", || {
            let membership = node.peering.membership();
            let membership = membership.borrow();
            let authority = membership.member().map(|member| member.authority.clone());
            authority.is_some_and(|authority| fingerprint(&authority) == wanted.digest)
        })
        .await;
    }
    soon("the meeting", meet(&manager, &early)).await?;
    soon("the meeting", meet(&manager, &late)).await
}

#[tokio::test]
async fn a_certificate_from_a_distrusted_ca_is_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.joined_by(KEY).await?;
    let _queue = manager.peering().incoming(Protocol::Session);
    node.peering.connect(&manager.peer(), Protocol::Session).await?;
    replace(&manager)?;
    look(&manager.ledger, |book| {
        book.cluster.former_authorities.iter_mut().for_each(|former| former.is_trusted = false);
    });
    manager.peering().set_authority(Some(wanted(&manager)));
    follow(&manager, &manager.node).await;
    let refused = node.peering.connect(&manager.peer(), Protocol::Session).await;
    assert!(refused.is_err(), "the old CA is no longer trusted");
    Ok(())
}

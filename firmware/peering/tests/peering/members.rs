//! Tests of membership checks and address tracking.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{NodeId, Peer};
use bramble_peering::{ConnectError, MemberList, Peering, Problem, Protocol, Refusal};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::test_nodes::{
    BUILT_AT, KEY, Manager, TestNode, config, eventually, send, with_state, with_timeout,
};

#[tokio::test]
async fn another_clusters_certificate_is_refused() -> anyhow::Result<()> {
    // Two clusters with the same key that have not discovered each other.
    let (one, other) = (Manager::bootstrap(Some(KEY)).await?, Manager::bootstrap(Some(KEY)).await?);
    let _incoming = one.peering().incoming(Protocol::Raft);
    let refused = other.peering().connect(&one.peer(), Protocol::Raft).await;
    assert!(matches!(refused, Err(ConnectError::Unreachable { .. })), "{refused:?}");
    assert!(refused.err().is_some_and(|error| error.to_string().contains("certificate")));
    Ok(())
}

#[tokio::test]
async fn a_peer_with_the_wrong_node_id_is_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let (one, other) = (manager.join_new_node(KEY).await?, manager.join_new_node(KEY).await?);
    let _incoming = other.peering.incoming(Protocol::Session);
    // The address belongs to a different member.
    let wrong = Peer { id: one.id(), addresses: other.peer().addresses };
    let refused = manager.peering().connect(&wrong, Protocol::Session).await;
    assert!(matches!(refused, Err(ConnectError::Unreachable { .. })), "{refused:?}");
    Ok(())
}

/// A member list that contains only one removal.
fn without(node: NodeId) -> MemberList {
    MemberList { removed: BTreeSet::from([node]), ..MemberList::default() }
}

#[tokio::test]
async fn a_removed_node_is_refused() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let mut incoming = manager.peering().incoming(Protocol::Session).expect("take the queue");
    let mut client = node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    let mut server = incoming.recv().await.expect("the channel is open");
    let pending = tokio::spawn(async move { server.read_u8().await });

    manager.peering().set_members(without(node.id()));
    // Existing connections close immediately on both sides.
    let result = with_timeout("the local end to close", pending).await?;
    assert!(
        matches!(&result, Err(error) if error.kind() == ErrorKind::ConnectionAborted),
        "{result:?}"
    );
    let result = with_timeout("the remote end to close", client.read_u8()).await;
    assert!(result.is_err());
    // New connections fail in both directions, with the reason.
    let refused = node.peering.connect_to(manager.node.id(), Protocol::Session).await;
    let is_refused =
        matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
    assert!(is_refused, "{refused:?}");
    assert!(node.peering.problems().borrow().contains(&Problem::Removed));
    let refused = manager.peering().connect(&node.peer(), Protocol::Session).await;
    let is_refused =
        matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
    assert!(is_refused, "{refused:?}");
    // The node cannot rejoin with the same identity either.
    node.peering.leave()?;
    assert!(node.peering.join(&manager.peer()).await.is_err());
    Ok(())
}

/// Sets a node's member list to all admitted nodes except `removed`.
fn set_member_list(node: &Peering, manager: &Manager, removed: &[NodeId]) {
    let mut keys = with_state(&manager.state, |state| state.members.clone());
    keys.retain(|node, _| !removed.contains(node));
    node.set_members(MemberList { keys, ..MemberList::default() });
}

#[tokio::test]
async fn a_worker_refuses_a_node_that_was_removed() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let (worker, removed) = (manager.join_new_node(KEY).await?, manager.join_new_node(KEY).await?);
    let mut incoming = worker.peering.incoming(Protocol::Api).expect("take the queue");
    set_member_list(&worker.peering, &manager, &[]);
    let mut client = removed.peering.connect(&worker.peer(), Protocol::Api).await?;
    let mut server =
        with_timeout("the connection", incoming.recv()).await.expect("the channel is open");
    let pending = tokio::spawn(async move { server.read_u8().await });

    // A worker has no log and sees only that the node is missing from the list.
    set_member_list(&worker.peering, &manager, &[removed.id()]);
    assert!(with_timeout("the local end to close", pending).await?.is_err());
    assert!(with_timeout("the remote end to close", client.read_u8()).await.is_err());
    for protocol in [Protocol::Api, Protocol::Session, Protocol::Blob, Protocol::Raft] {
        let refused = removed.peering.connect(&worker.peer(), protocol).await;
        let is_refused =
            matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
        assert!(is_refused, "{protocol:?}: {refused:?}");
    }
    Ok(())
}

#[tokio::test]
async fn the_ca_key_does_not_grant_membership() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let worker = manager.join_new_node(KEY).await?;
    let _incoming = worker.peering.incoming(Protocol::Api);
    set_member_list(&worker.peering, &manager, &[]);
    // A former manager can sign arbitrary certificates.
    let attacker = TestNode::new(None).await?;
    attacker.peering.adopt(&with_state(&manager.state, |state| state.cluster.clone()))?;
    let refused = attacker.peering.connect(&worker.peer(), Protocol::Api).await;
    let is_refused =
        matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Unknown, .. }));
    assert!(is_refused, "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_new_nodes_connection_waits_for_the_member_list() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let worker = manager.join_new_node(KEY).await?;
    let _incoming = worker.peering.incoming(Protocol::Api);
    set_member_list(&worker.peering, &manager, &[]);
    let newcomer = manager.join_new_node(KEY).await?;
    let worker_peer = worker.peer();
    let connect = newcomer.peering.connect(&worker_peer, Protocol::Api);
    let update = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        set_member_list(&worker.peering, &manager, &[]);
    };
    tokio::join!(connect, update).0?;
    Ok(())
}

#[tokio::test]
async fn a_node_whose_address_changes_stays_a_member() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let (id, former) = (node.id(), node.peering.listen_address());
    let _sessions = manager.peering().incoming(Protocol::Session);
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    eventually("its address is known", || manager.peering().directory().addresses(id) == [former])
        .await;

    // The node restarts at a new address, and another host may have the old one.
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    let present = node.peering.listen_address();
    assert_ne!(former, present);
    let mut incoming = node.peering.incoming(Protocol::Raft).expect("take the queue");
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    eventually("its new address is known", || {
        manager.peering().directory().addresses(id) == [present, former]
    })
    .await;
    manager.peering().connect_to(id, Protocol::Raft).await?;
    assert_eq!(
        with_timeout("the connection", incoming.recv()).await.map(|stream| stream.peer()),
        Some(manager.node.id())
    );
    Ok(())
}

#[tokio::test]
async fn dead_addresses_cost_little() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    // Two addresses accept connections but never respond, and one refuses them.
    let (unresponsive, other_unresponsive) =
        (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
    let closed = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    let directory = node.peering.directory();
    for address in [manager.peering().listen_address(), closed, other_unresponsive.local_addr()?] {
        directory.confirm(manager.node.id(), address);
    }
    directory.confirm(manager.node.id(), unresponsive.local_addr()?);
    let start = Instant::now();
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    assert!(start.elapsed() < Duration::from_millis(2_500), "{:?}", start.elapsed());
    let confirmed = directory.addresses(manager.node.id());
    assert_eq!(confirmed.first(), Some(&manager.peering().listen_address()));
    Ok(())
}

#[tokio::test]
async fn unserved_protocols_are_rejected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let refused = node.peering.connect_to(manager.node.id(), Protocol::Blob).await;
    let is_refused =
        matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::NotServed, .. }));
    assert!(is_refused, "{refused:?}");
    let incoming = manager.peering().incoming(Protocol::Blob).expect("take the queue");
    node.peering.connect_to(manager.node.id(), Protocol::Blob).await?;
    // Nothing drains the queue, which must stay bounded.
    let mut pending = Vec::new();
    let refused = loop {
        match node.peering.connect_to(manager.node.id(), Protocol::Blob).await {
            Ok(stream) => pending.push(stream),
            Err(error) => break error,
        }
        assert!(pending.len() < 1_000, "the queue is unbounded");
    };
    let is_refused = matches!(&refused, ConnectError::Refused { refusal: Refusal::Busy, .. });
    assert!(is_refused, "{refused:?}");
    drop(incoming);
    Ok(())
}

#[tokio::test]
async fn a_cloned_sd_card_is_detected() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    let copy = Arc::new(tempfile::tempdir()?);
    for entry in std::fs::read_dir(node.directory.path())? {
        let entry = entry?;
        std::fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
    }
    let copy = TestNode::on(copy, Some(KEY)).await?;
    assert_eq!(node.id(), copy.id());
    let leader = manager.node.id();
    node.peering.connect_to(leader, Protocol::Session).await?;
    copy.peering.connect_to(leader, Protocol::Session).await?;
    // Both keep reconnecting, as sessions do, until the copy is permanently rejected.
    with_timeout("the copy to be noticed", async {
        while copy.peering.problems().borrow().is_empty() {
            let _ = node.peering.connect_to(leader, Protocol::Session).await;
            let _ = copy.peering.connect_to(leader, Protocol::Session).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    let address = node.peering.listen_address();
    assert_eq!(
        *copy.peering.problems().borrow(),
        BTreeSet::from([Problem::SameIdentity { address }])
    );
    node.peering.connect_to(leader, Protocol::Session).await?;
    assert!(copy.peering.connect_to(leader, Protocol::Session).await.is_err());
    node.peering.connect_to(leader, Protocol::Session).await?;
    Ok(())
}

#[tokio::test]
async fn a_node_reaches_itself() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let mut incoming = manager.peering().incoming(Protocol::Session).expect("take the queue");
    let mut client = manager.peering().connect_to(manager.node.id(), Protocol::Session).await?;
    send(&mut client, &[7]).await?;
    let mut server =
        with_timeout("the connection", incoming.recv()).await.expect("the channel is open");
    assert_eq!(server.peer(), manager.node.id());
    assert_eq!(server.read_u8().await?, 7);
    Ok(())
}

#[tokio::test]
async fn a_dropped_read_loses_nothing_and_a_shutdown_ends_the_stream() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let mut incoming = manager.peering().incoming(Protocol::Api).expect("take the queue");
    let mut client = manager.peering().connect_to(manager.node.id(), Protocol::Api).await?;
    let mut server = incoming.recv().await.expect("the channel is open");
    let mut received = Vec::new();
    let early =
        tokio::time::timeout(Duration::from_millis(5), server.read_buf(&mut received)).await;
    assert!(early.is_err(), "nothing was sent yet");

    // More than the socket buffers hold.
    let long: Vec<u8> = (0..=250).cycle().take(10_000_000).collect();
    let sending = async {
        client.write_all(&long).await?;
        client.shutdown().await
    };
    let transfer = async { tokio::try_join!(sending, server.read_to_end(&mut received)) };
    with_timeout("the end of the stream", transfer).await?;
    assert!(received == long, "received {} bytes", received.len());
    Ok(())
}

#[tokio::test]
async fn idle_untrusted_connections_do_not_block_members() -> anyhow::Result<()> {
    let manager = Manager::bootstrap(Some(KEY)).await?;
    let node = manager.join_new_node(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    let address = manager.peering().listen_address();
    let mut idle = Vec::new();
    for _ in 0..200 {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from(([127, 0, 0, 2], 0)))?;
        idle.push(socket.connect(address).await?);
    }
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    // Garbage does not block members either.
    for stream in &mut idle {
        let _ = stream.write_all(&[0x16, 0x03, 0x01, 0xff, 0xff, 0x00]).await;
    }
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    // The accepted connections time out.
    with_timeout("idle connections to be dropped", async {
        for stream in &mut idle {
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn the_error_names_a_port_in_use() -> anyhow::Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0").await?;
    let directory = tempfile::tempdir()?;
    let mut config = config(directory.path(), None);
    config.listen = taken.local_addr()?;
    let error = Peering::start(config).await.expect_err("the port is taken").to_string();
    assert_eq!(error, format!("cannot listen on {}", taken.local_addr()?));
    Ok(())
}

#[tokio::test]
async fn a_node_whose_clock_is_behind_joins_and_learns_the_time() -> anyhow::Result<()> {
    let directory = Arc::new(tempfile::tempdir()?);
    let mut later = config(directory.path(), Some(KEY));
    let year = Duration::from_secs(365 * 86_400);
    later.built_at = Peering::start(later.clone()).await?.clock().now() + year;
    let node = TestNode { peering: Peering::start(later).await?, directory };
    let manager = Manager::bootstrap_on(node)?;
    let node = TestNode::new(Some(KEY)).await?;
    assert!(node.peering.clock().now() < BUILT_AT + year * 20);
    let before = node.peering.clock().now();
    node.peering.join(&manager.peer()).await?;
    assert!(node.peering.clock().now().since(before) > year / 2);
    let _incoming = manager.peering().incoming(Protocol::Session);
    node.peering.connect_to(manager.node.id(), Protocol::Session).await?;
    // The time survives a restart.
    let reported = node.peering.clock().now();
    let node = TestNode::on(node.stop().await, Some(KEY)).await?;
    assert!(node.peering.clock().now() >= reported);
    Ok(())
}

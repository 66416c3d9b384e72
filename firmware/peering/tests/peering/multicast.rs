//! Tests of mDNS discovery between network namespaces. Needs root.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use bramble_cluster::NodeId;
use bramble_peering::{Instance, MemberStatus, PORT, Peering, Problem, Protocol};
use mdns_sd::{HostnameResolutionEvent, ServiceDaemon};
use tokio::io::AsyncReadExt;

use crate::{
    segment::{Segment, SegmentNode, address},
    test_nodes::{KEY, Manager, OTHER_KEY, TestNode, eventually, send, with_state, with_timeout},
};

fn discovered(peering: &Peering) -> BTreeSet<NodeId> {
    peering.neighbours().borrow().keys().copied().collect()
}

fn at(number: u8) -> SocketAddr {
    SocketAddr::from((address(number), PORT))
}

/// Bootstraps a cluster on the node and starts admitting others.
async fn bootstrap_cluster(station: &SegmentNode) -> Manager {
    let directory = station.directory.clone();
    let bootstrapped =
        station.on(|peering| async move { Manager::bootstrap_on(TestNode { peering, directory }) });
    bootstrapped.await.expect("bootstrap succeeds")
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn nodes_with_one_key_find_each_other_and_no_others() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let start = Instant::now();
    let nodes = [
        segment.node(1, Some(KEY))?,
        segment.node(2, Some(KEY))?,
        segment.node(3, Some(KEY))?,
        segment.node(4, Some(OTHER_KEY))?,
        segment.node(5, None)?,
    ];
    let startup_time = start.elapsed();
    let ids = nodes.iter().take(3).map(|node| node.peering.node_id());
    let ids: BTreeSet<_> = ids.collect();
    for node in &nodes[..3] {
        let mut others = ids.clone();
        others.remove(&node.peering.node_id());
        eventually("all are found", || discovered(&node.peering) == others).await;
    }
    let elapsed = start.elapsed();
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
    for (neighbour, number) in [(&nodes[1], 2), (&nodes[2], 3)] {
        let neighbours = nodes[0].peering.neighbours().borrow().clone();
        let neighbour = &neighbours[&neighbour.peering.node_id()];
        assert_eq!(neighbour.addresses, [at(number)]);
        assert_eq!(neighbour.announcement.cluster, None);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(discovered(&nodes[3].peering), BTreeSet::new());
    assert_eq!(discovered(&nodes[4].peering), BTreeSet::new());
    assert!(nodes.iter().all(|node| node.peering.problems().borrow().is_empty()));
    println!("five nodes started within {startup_time:?}: found after {elapsed:?}");
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_new_cluster_is_discovered_and_joined_and_tracks_address_changes() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let (one, two, three) =
        (segment.node(1, Some(KEY))?, segment.node(2, Some(KEY))?, segment.node(3, Some(KEY))?);
    let bootstrap_node = one.peering.node_id();
    eventually("the first node is discovered", || {
        discovered(&two.peering).contains(&bootstrap_node)
    })
    .await;
    let manager = bootstrap_cluster(&one).await;
    let bootstrapped = Instant::now();
    let cluster = with_state(&manager.state, |state| state.cluster.clone());
    for node in [&two, &three] {
        eventually("the cluster is seen", || {
            let neighbours = node.peering.neighbours().borrow().clone();
            let facts = neighbours
                .get(&bootstrap_node)
                .and_then(|neighbour| neighbour.announcement.cluster);
            facts.is_some_and(|facts| {
                facts.id == cluster.id
                    && facts.bootstrapped_at == cluster.created_at
                    && facts.is_manager
            })
        })
        .await;
    }
    let discovery_time = bootstrapped.elapsed();
    assert!(discovery_time < Duration::from_secs(2), "{discovery_time:?}");
    for node in [&two, &three] {
        let peer = node.peering.neighbours().borrow()[&bootstrap_node].peer();
        node.on(|peering| async move { peering.join(&peer).await }).await?;
    }

    // No session exists yet, so addresses come only from mDNS.
    let mut incoming = three.peering.incoming(Protocol::Raft).expect("take the queue");
    let id = three.peering.node_id();
    eventually("the member is known", || one.peering.directory().addresses(id) == [at(3)]).await;
    one.on(move |peering| async move { peering.connect_to(id, Protocol::Raft).await }).await?;
    with_timeout("the connection", incoming.recv()).await.expect("the channel is open");

    // A new lease.
    three.move_to(33)?;
    let moved = Instant::now();
    eventually("the new address is known", || {
        one.peering.directory().addresses(id).contains(&at(33))
    })
    .await;
    let update_time = moved.elapsed();
    one.on(move |peering| async move { peering.connect_to(id, Protocol::Raft).await }).await?;
    with_timeout("the connection", incoming.recv()).await.expect("the channel is open");
    assert_eq!(one.peering.directory().addresses(id).first(), Some(&at(33)));
    assert!(three.peering.membership().borrow().member().is_some());
    let description = three.on(|peering| async move { peering.description() }).await;
    assert_eq!(description.addresses, [at(33)]);
    println!("cluster seen after {discovery_time:?}, new address known after {update_time:?}");
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn the_leader_answers_to_bramble_local() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let (one, two, three) =
        (segment.node(1, Some(KEY))?, segment.node(2, Some(KEY))?, segment.node(3, None)?);
    let _manager = bootstrap_cluster(&one).await;
    let peer = bramble_cluster::Peer { id: one.peering.node_id(), addresses: vec![at(1)] };
    two.on(|peering| async move { peering.join(&peer).await }).await?;
    let status = |is_leader| MemberStatus { is_manager: true, is_leader, is_used: true };
    for (leader, follower, number) in [(&one, &two, 1), (&two, &one, 2), (&one, &two, 1)] {
        follower.peering.set_status(status(false));
        leader.peering.set_status(status(true));
        let expected = IpAddr::from(address(number));
        three
            .on(move |_| async move {
                with_timeout("name resolution", async {
                    while !resolve().await.contains(&expected) {}
                })
                .await;
            })
            .await;
    }
    Ok(())
}

/// Resolves `bramble.local` with an empty cache.
async fn resolve() -> BTreeSet<IpAddr> {
    let daemon = ServiceDaemon::new().expect("mDNS starts");
    let events = daemon.resolve_hostname("bramble.local.", Some(1_500)).expect("a query is sent");
    let mut addresses = BTreeSet::new();
    while let Ok(event) = events.recv_async().await {
        match event {
            HostnameResolutionEvent::AddressesFound(_, neighbour) => {
                addresses.extend(neighbour.iter().map(mdns_sd::ScopedIp::to_ip_addr));
                break;
            }
            HostnameResolutionEvent::SearchTimeout(_) => break,
            _ => {}
        }
    }
    let _ = daemon.shutdown();
    addresses
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn both_nodes_detect_a_cloned_sd_card() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let one = segment.node(1, Some(KEY))?;
    let observer = segment.node(3, Some(KEY))?;
    let copy = std::sync::Arc::new(tempfile::tempdir()?);
    for entry in std::fs::read_dir(one.directory.path())? {
        let entry = entry?;
        std::fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
    }
    // A node announces itself only during its first seconds, and the copy is switched on later.
    eventually("the original is discovered", || !discovered(&observer.peering).is_empty()).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let two = segment.node_with(2, Some(KEY), copy)?;
    assert_eq!(one.peering.node_id(), two.peering.node_id());
    for (node, other) in [(&one, 2), (&two, 1)] {
        let problem = Problem::SameIdentity { address: at(other) };
        eventually("the copy is noticed", || node.peering.problems().borrow().contains(&problem))
            .await;
    }
    assert!(observer.peering.problems().borrow().is_empty());
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_restart_is_not_reported_as_a_duplicate_identity() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let observer = segment.node(3, Some(KEY))?;
    let one = segment.node(1, Some(KEY))?;
    let (id, directory) = (one.peering.node_id(), one.directory.clone());
    eventually("the node is discovered", || discovered(&observer.peering).contains(&id)).await;
    // Power cycle: a new instance at a new address.
    one.cut()?;
    drop(one);
    let one = segment.node_with(2, Some(KEY), directory)?;
    let expected: Instance = one.peering.instance();
    eventually("its new instance is known", || {
        let neighbours = observer.peering.neighbours().borrow().clone();
        neighbours.get(&id).is_some_and(|neighbour| {
            neighbour.announcement.instance == expected && neighbour.addresses == [at(2)]
        })
    })
    .await;
    assert!(one.peering.problems().borrow().is_empty());
    assert!(observer.peering.problems().borrow().is_empty());
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_neighbour_is_forgotten_after_a_goodbye_or_failed_verification() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let (one, two, three) =
        (segment.node(1, Some(KEY))?, segment.node(2, Some(KEY))?, segment.node(3, Some(KEY))?);
    let (second, third) = (two.peering.node_id(), three.peering.node_id());
    eventually("both are found", || discovered(&one.peering).len() == 2).await;
    let start = Instant::now();
    two.shut_down().await;
    eventually("the node is forgotten", || !discovered(&one.peering).contains(&second)).await;
    let goodbye_time = start.elapsed();
    assert!(goodbye_time < Duration::from_secs(3), "{goodbye_time:?}");
    // A live neighbour passes verification.
    one.peering.verify_neighbour(third);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(discovered(&one.peering).contains(&third));
    three.cut()?;
    let start = Instant::now();
    one.peering.verify_neighbour(third);
    eventually("the node is forgotten", || !discovered(&one.peering).contains(&third)).await;
    println!(
        "forgotten after a goodbye: {goodbye_time:?}, after verification: {:?}",
        start.elapsed()
    );
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn link_loss_closes_latency_sensitive_connections_within_seconds() -> anyhow::Result<()> {
    let segment = Segment::new()?;
    let (one, two) = (segment.node(1, Some(KEY))?, segment.node(2, Some(KEY))?);
    let _manager = bootstrap_cluster(&one).await;
    let leader = one.peering.node_id();
    let peer = bramble_cluster::Peer { id: leader, addresses: vec![at(1)] };
    two.on(|peering| async move { peering.join(&peer).await }).await?;
    let mut incoming = one.peering.incoming(Protocol::Session).expect("take the queue");
    let connect =
        move |peering: Peering| async move { peering.connect_to(leader, Protocol::Session).await };
    let mut client = two.on(connect).await?;
    let mut server =
        with_timeout("the connection", incoming.recv()).await.expect("the channel is open");
    // Wait for all ACKs, because unacknowledged data would time out without keepalive.
    tokio::time::sleep(Duration::from_millis(500)).await;
    two.cut()?;
    let start = Instant::now();
    // One side only reads and depends on keepalive. The other side writes.
    let reader = one.on(|_| async move {
        (with_timeout("the stream to close", server.read_u8()).await.is_err(), Instant::now())
    });
    let writer = two.on(|_| async move {
        let _ = send(&mut client, &[1]).await;
        (with_timeout("the stream to close", client.read_u8()).await.is_err(), Instant::now())
    });
    let ((is_reader_closed, reader), (is_writer_closed, writer)) = tokio::join!(reader, writer);
    assert!(is_reader_closed && is_writer_closed);
    let (reader, writer) = (reader - start, writer - start);
    assert!(reader < Duration::from_secs(5) && writer < Duration::from_secs(5));
    println!("cable pulled: the reader failed after {reader:?}, the writer after {writer:?}");

    // Connecting to an unreachable node fails fast.
    let start = Instant::now();
    let id = two.peering.node_id();
    let connection =
        one.on(move |peering| async move { peering.connect_to(id, Protocol::Raft).await });
    assert!(connection.await.is_err());
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    Ok(())
}

//! Who is a member, who is not, and where members are.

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

use crate::boards::{BUILT_AT, Board, KEY, Manager, config, eventually, look, send, soon};

#[tokio::test]
async fn another_clusters_certificate_is_refused() -> anyhow::Result<()> {
    // The same key, even: two clusters of one batch that have not found each other.
    let (one, other) = (Manager::found(Some(KEY)).await?, Manager::found(Some(KEY)).await?);
    let _incoming = one.peering().incoming(Protocol::Raft);
    let refused = other.peering().connect(&one.peer(), Protocol::Raft).await;
    assert!(matches!(refused, Err(ConnectError::Unreachable { .. })), "{refused:?}");
    assert!(refused.err().is_some_and(|error| error.to_string().contains("certificate")));
    Ok(())
}

#[tokio::test]
async fn whoever_answers_in_the_place_of_another_is_refused() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let (one, other) = (manager.joined_by(KEY).await?, manager.joined_by(KEY).await?);
    let _incoming = other.peering.incoming(Protocol::Session);
    // A member all right, but not the one that is looked for.
    let wrong = Peer { id: one.id(), addresses: other.peer().addresses };
    let refused = manager.peering().connect(&wrong, Protocol::Session).await;
    assert!(matches!(refused, Err(ConnectError::Unreachable { .. })), "{refused:?}");
    Ok(())
}

/// Nothing is known but that a node was removed.
fn without(node: NodeId) -> MemberList {
    MemberList { removed: BTreeSet::from([node]), ..MemberList::default() }
}

#[tokio::test]
async fn a_removed_node_is_refused() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let mut incoming = manager.peering().incoming(Protocol::Session).expect("not taken");
    let mut there = board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    let mut here = incoming.recv().await.expect("open");
    let waiting = tokio::spawn(async move { here.read_u8().await });

    manager.peering().set_members(without(board.id()));
    // What it has ends at once, on both sides.
    let ended = soon("the end here", waiting).await?;
    assert!(
        matches!(&ended, Err(error) if error.kind() == ErrorKind::ConnectionAborted),
        "{ended:?}"
    );
    let ended = soon("the end there", there.read_u8()).await;
    assert!(ended.is_err());
    // It gets nothing new, learns why, and nobody calls it.
    let refused = board.peering.connect_to(manager.board.id(), Protocol::Session).await;
    let is_told = matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
    assert!(is_told, "{refused:?}");
    assert!(board.peering.problems().borrow().contains(&Problem::Removed));
    let refused = manager.peering().connect(&board.peer(), Protocol::Session).await;
    let is_told = matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
    assert!(is_told, "{refused:?}");
    // Nor does it get in again by the key under the same identity.
    board.peering.leave()?;
    assert!(board.peering.join(&manager.peer()).await.is_err());
    Ok(())
}

/// Tells a board who the members are: all whom the manager has let in, but for some.
fn tell_members(board: &Peering, manager: &Manager, removed: &[NodeId]) {
    let mut keys = look(&manager.ledger, |book| book.members.clone());
    keys.retain(|node, _| !removed.contains(node));
    board.set_members(MemberList { keys, ..MemberList::default() });
}

#[tokio::test]
async fn a_worker_refuses_a_board_that_was_removed() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let (worker, removed) = (manager.joined_by(KEY).await?, manager.joined_by(KEY).await?);
    let mut incoming = worker.peering.incoming(Protocol::Api).expect("not taken");
    tell_members(&worker.peering, &manager, &[]);
    let mut there = removed.peering.connect(&worker.peer(), Protocol::Api).await?;
    let mut here = soon("the call", incoming.recv()).await.expect("open");
    let waiting = tokio::spawn(async move { here.read_u8().await });

    // A worker has no log: all that it hears is that the board is in the list no more.
    tell_members(&worker.peering, &manager, &[removed.id()]);
    assert!(soon("the end here", waiting).await?.is_err());
    assert!(soon("the end there", there.read_u8()).await.is_err());
    for protocol in [Protocol::Api, Protocol::Session, Protocol::Blob, Protocol::Raft] {
        let refused = removed.peering.connect(&worker.peer(), protocol).await;
        let is_told =
            matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Removed, .. }));
        assert!(is_told, "{protocol:?}: {refused:?}");
    }
    Ok(())
}

#[tokio::test]
async fn the_authoritys_key_makes_nobody_a_member() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let worker = manager.joined_by(KEY).await?;
    let _incoming = worker.peering.incoming(Protocol::Api);
    tell_members(&worker.peering, &manager, &[]);
    // Whoever managed once can sign a certificate for whomever he likes.
    let thief = Board::new(None).await?;
    thief.peering.adopt(&look(&manager.ledger, |book| book.cluster.clone()))?;
    let refused = thief.peering.connect(&worker.peer(), Protocol::Api).await;
    let is_told = matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::Unknown, .. }));
    assert!(is_told, "{refused:?}");
    Ok(())
}

#[tokio::test]
async fn a_board_that_joins_is_waited_for_where_the_news_is_late() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let worker = manager.joined_by(KEY).await?;
    let _incoming = worker.peering.incoming(Protocol::Api);
    tell_members(&worker.peering, &manager, &[]);
    let newcomer = manager.joined_by(KEY).await?;
    let worker_peer = worker.peer();
    let calling = newcomer.peering.connect(&worker_peer, Protocol::Api);
    let telling = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        tell_members(&worker.peering, &manager, &[]);
    };
    tokio::join!(calling, telling).0?;
    Ok(())
}

#[tokio::test]
async fn a_board_whose_address_changes_stays_a_member() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let (id, former) = (board.id(), board.peering.listen_address());
    let _sessions = manager.peering().incoming(Protocol::Session);
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    eventually("its address is known", || manager.peering().directory().addresses(id) == [former])
        .await;

    // It comes back elsewhere, and someone else may live at its former address.
    let board = Board::on(board.off().await, Some(KEY)).await?;
    let present = board.peering.listen_address();
    assert_ne!(former, present);
    let mut incoming = board.peering.incoming(Protocol::Raft).expect("not taken");
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    eventually("its new address is known", || {
        manager.peering().directory().addresses(id) == [present, former]
    })
    .await;
    manager.peering().connect_to(id, Protocol::Raft).await?;
    assert_eq!(
        soon("the call", incoming.recv()).await.map(|stream| stream.peer()),
        Some(manager.board.id())
    );
    Ok(())
}

#[tokio::test]
async fn dead_addresses_cost_little() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    // Two that take connections and say nothing, one that takes none.
    let (mute, other_mute) =
        (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
    let closed = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    let directory = board.peering.directory();
    for address in [manager.peering().listen_address(), closed, other_mute.local_addr()?] {
        directory.confirm(manager.board.id(), address);
    }
    directory.confirm(manager.board.id(), mute.local_addr()?);
    let start = Instant::now();
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    assert!(start.elapsed() < Duration::from_millis(2_500), "{:?}", start.elapsed());
    let confirmed = directory.addresses(manager.board.id());
    assert_eq!(confirmed.first(), Some(&manager.peering().listen_address()));
    Ok(())
}

#[tokio::test]
async fn conversations_that_nobody_serves_are_refused() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let refused = board.peering.connect_to(manager.board.id(), Protocol::Blob).await;
    let is_told =
        matches!(&refused, Err(ConnectError::Refused { refusal: Refusal::NotServed, .. }));
    assert!(is_told, "{refused:?}");
    let incoming = manager.peering().incoming(Protocol::Blob).expect("not taken");
    board.peering.connect_to(manager.board.id(), Protocol::Blob).await?;
    // Nobody takes them up: the queue is bounded.
    let mut waiting = Vec::new();
    let refused = loop {
        match board.peering.connect_to(manager.board.id(), Protocol::Blob).await {
            Ok(stream) => waiting.push(stream),
            Err(error) => break error,
        }
        assert!(waiting.len() < 1_000, "the queue grows for ever");
    };
    let is_told = matches!(&refused, ConnectError::Refused { refusal: Refusal::Busy, .. });
    assert!(is_told, "{refused:?}");
    drop(incoming);
    Ok(())
}

#[tokio::test]
async fn a_copied_card_is_noticed() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    let copy = Arc::new(tempfile::tempdir()?);
    for entry in std::fs::read_dir(board.directory.path())? {
        let entry = entry?;
        std::fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
    }
    let copy = Board::on(copy, Some(KEY)).await?;
    assert_eq!(board.id(), copy.id());
    let leader = manager.board.id();
    board.peering.connect_to(leader, Protocol::Session).await?;
    copy.peering.connect_to(leader, Protocol::Session).await?;
    // Both try on, as sessions do; soon the second is turned away, for good, and told why.
    soon("the copy to be noticed", async {
        while copy.peering.problems().borrow().is_empty() {
            let _ = board.peering.connect_to(leader, Protocol::Session).await;
            let _ = copy.peering.connect_to(leader, Protocol::Session).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    let address = board.peering.listen_address();
    assert_eq!(
        *copy.peering.problems().borrow(),
        BTreeSet::from([Problem::SameIdentity { address }])
    );
    board.peering.connect_to(leader, Protocol::Session).await?;
    assert!(copy.peering.connect_to(leader, Protocol::Session).await.is_err());
    board.peering.connect_to(leader, Protocol::Session).await?;
    Ok(())
}

#[tokio::test]
async fn a_board_reaches_itself() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let mut incoming = manager.peering().incoming(Protocol::Session).expect("not taken");
    let mut there = manager.peering().connect_to(manager.board.id(), Protocol::Session).await?;
    send(&mut there, &[7]).await?;
    let mut here = soon("the call", incoming.recv()).await.expect("open");
    assert_eq!(here.peer(), manager.board.id());
    assert_eq!(here.read_u8().await?, 7);
    Ok(())
}

#[tokio::test]
async fn a_dropped_read_loses_nothing_and_a_shutdown_ends_the_stream() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let mut incoming = manager.peering().incoming(Protocol::Api).expect("not taken");
    let mut there = manager.peering().connect_to(manager.board.id(), Protocol::Api).await?;
    let mut here = incoming.recv().await.expect("open");
    let mut received = Vec::new();
    let early = tokio::time::timeout(Duration::from_millis(5), here.read_buf(&mut received)).await;
    assert!(early.is_err(), "nothing was sent yet");

    // More than the socket buffers hold.
    let long: Vec<u8> = (0..=250).cycle().take(10_000_000).collect();
    let sending = async {
        there.write_all(&long).await?;
        there.shutdown().await
    };
    let transfer = async { tokio::try_join!(sending, here.read_to_end(&mut received)) };
    soon("the end of the stream", transfer).await?;
    assert!(received == long, "received {} bytes", received.len());
    Ok(())
}

#[tokio::test]
async fn strangers_that_knock_and_say_nothing_stop_nobody() -> anyhow::Result<()> {
    let manager = Manager::found(Some(KEY)).await?;
    let board = manager.joined_by(KEY).await?;
    let _incoming = manager.peering().incoming(Protocol::Session);
    let address = manager.peering().listen_address();
    let mut silent = Vec::new();
    for _ in 0..200 {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from(([127, 0, 0, 2], 0)))?;
        silent.push(socket.connect(address).await?);
    }
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    // Nonsense is no better than silence.
    for stream in &mut silent {
        let _ = stream.write_all(&[0x16, 0x03, 0x01, 0xff, 0xff, 0x00]).await;
    }
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    // Those that were let in at all are dropped in time.
    soon("the silent to be dropped", async {
        for stream in &mut silent {
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_taken_port_is_named() -> anyhow::Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0").await?;
    let directory = tempfile::tempdir()?;
    let mut config = config(directory.path(), None);
    config.listen = taken.local_addr()?;
    let error = Peering::start(config).await.expect_err("the port is taken").to_string();
    assert_eq!(error, format!("cannot listen on {}", taken.local_addr()?));
    Ok(())
}

#[tokio::test]
async fn a_board_whose_clock_is_behind_joins_and_learns_the_time() -> anyhow::Result<()> {
    let directory = Arc::new(tempfile::tempdir()?);
    let mut later = config(directory.path(), Some(KEY));
    let year = Duration::from_secs(365 * 86_400);
    later.built_at = Peering::start(later.clone()).await?.clock().now() + year;
    let board = Board { peering: Peering::start(later).await?, directory };
    let manager = Manager::found_on(board)?;
    let board = Board::new(Some(KEY)).await?;
    assert!(board.peering.clock().now() < BUILT_AT + year * 20);
    let before = board.peering.clock().now();
    board.peering.join(&manager.peer()).await?;
    assert!(board.peering.clock().now().since(before) > year / 2);
    let _incoming = manager.peering().incoming(Protocol::Session);
    board.peering.connect_to(manager.board.id(), Protocol::Session).await?;
    // And it keeps it.
    let told = board.peering.clock().now();
    let board = Board::on(board.off().await, Some(KEY)).await?;
    assert!(board.peering.clock().now() >= told);
    Ok(())
}

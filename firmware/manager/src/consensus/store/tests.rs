use bramble_cluster::{Command, Entry, TaskId, Timestamp};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio::sync::watch;

use super::*;
use crate::consensus::{
    snapshot::SnapshotDirectory,
    space::Space,
    state_machine::{LastEntryTime, StateMachine},
    types::{Content, Position, Proposal},
};

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<Types>> {
        let directory = TempDir::new().unwrap();
        let node = bramble_cluster::NodeId::from_random(0);
        let key = bramble_peering::DiskKey::derive(b"this board's");
        let log = Log::open(&directory.path().join("log"), node, &key).unwrap();
        let (snapshots, image) =
            SnapshotDirectory::open(&directory.path().join("snapshot"), &key).unwrap();
        let space = Arc::new(Space::new(directory.path().to_owned()));
        let published = watch::Sender::new(Arc::default());
        let machine = StateMachine::new(
            Arc::new(snapshots),
            space,
            image,
            published,
            LastEntryTime::default(),
        )
        .expect("a state machine");
        Ok((directory, LogStore::new(Arc::new(log)), machine))
    }
}

#[test]
fn openraft_accepts_the_store() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime
        .expect("build the runtime")
        .block_on(Suite::test_all(Builder))
        .expect("openraft's suite passes");
}

#[tokio::test]
async fn a_backlog_is_streamed_in_order_and_in_chunks() {
    let (_directory, mut store, _) = Builder.build().await.unwrap();
    let command = Command::OrphanTask { id: TaskId::from_random(1), message: "x".repeat(1_000) };
    let entry = Arc::new(Entry { at: Timestamp::from_millis(0), commands: vec![command] });
    let position = |index| Position { term: 1, index };
    let item = |index| Item {
        position: position(index),
        content: Content::Entry(Proposal(Arc::clone(&entry))),
    };
    let log = Arc::clone(&store.log);
    log.append((0..300).map(item).collect(), Box::new(drop)).await.expect("append the entries");
    let index = |entry: RaftEntry| entry.log_id.index;

    let all = store.entries_stream(10..290).await.map_ok(index).try_collect::<Vec<_>>();
    assert_eq!(all.await.unwrap(), Vec::from_iter(10..290));

    // Entries that had been read ahead would appear despite the truncation.
    let mut stream = std::pin::pin!(store.entries_stream(..).await.map_ok(index));
    assert_eq!(stream.try_next().await.unwrap(), Some(0));
    log.truncate_after(Some(position(99))).await.expect("truncate the log");
    assert_eq!(stream.try_collect::<Vec<_>>().await.unwrap(), Vec::from_iter(1..100));
}

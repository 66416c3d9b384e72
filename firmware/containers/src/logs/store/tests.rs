use std::ops::Range;

use super::*;
use crate::{LogStream, logs::Ring};

struct Node {
    store: LogStore,
    log: PathBuf,
    _directory: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().join("run"), directory.path(), "/");
        let log = layout.log(ContainerId::from_random(1));
        Self { store: LogStore::new(&layout), log, _directory: directory }
    }

    /// Writes 100-byte records into a ring of 8,000 bytes, and saves them if there is a limit.
    fn run(&self, lines: Range<u64>, limit: Option<u64>) {
        self.store.register(&self.log, limit.map(|bytes| Destination::Disk { bytes })).unwrap();
        let mut ring = Ring::new(self.log.clone(), 1000, 8);
        ring.resume();
        for at in lines {
            ring.add(at, LogStream::Output, &[b'x'; 84], false);
            ring.flush();
            self.store.copy(&self.log, limit.unwrap_or(0)).unwrap();
        }
    }

    fn reboot(&self) {
        fs::remove_dir_all(self.store.0.run_dir()).unwrap();
    }

    fn saved(&self) -> PathBuf {
        self.store.0.saved_log(&self.log)
    }

    async fn read(&self, query: LogQuery) -> Vec<u64> {
        let mut reader = LogReader::with_saved(&self.store.0, &self.log, query).unwrap();
        let mut times = Vec::new();
        while let Some(entry) = reader.next().await.unwrap() {
            times.push(entry.at_nanoseconds);
        }
        times
    }
}

#[tokio::test]
async fn each_line_is_read_once_across_rotation_and_a_torn_write() {
    let (node, all) = (Node::new(), LogQuery::default());
    node.run(0..205, Some(1 << 20));
    assert_eq!(node.read(all).await, Vec::from_iter(0..205));
    node.reboot();
    File::options().write(true).open(segment(&node.saved(), 21)).unwrap().set_len(450).unwrap();
    assert_eq!(node.read(LogQuery { follow: true, ..all }).await, Vec::from_iter(0..204));
    node.run(204..230, Some(1 << 20));
    assert_eq!(node.read(all).await, Vec::from_iter(0..230));
    let tail = LogQuery { tail: Some(45), ..all };
    assert_eq!(node.read(tail).await, Vec::from_iter(185..230));
    assert_eq!(
        node.read(LogQuery { until_nanoseconds: Some(92), ..tail }).await,
        Vec::from_iter(47..92)
    );
}

#[tokio::test]
async fn a_saved_log_keeps_its_size_and_is_removed_with_its_task() {
    let node = Node::new();
    node.run(0..500, Some(5000));
    node.reboot();
    node.store.retain_tasks(&[ContainerId::from_random(1)].into()).unwrap();
    assert_eq!(node.read(LogQuery::default()).await, Vec::from_iter(450..500));
    node.store.retain_tasks(&BTreeSet::new()).unwrap();
    assert!(!node.saved().exists());
}

#[tokio::test]
async fn by_default_only_a_failure_is_saved_and_only_once() {
    let node = Node::new();
    node.run(0..35, None);
    assert!(!node.saved().exists());
    node.store.record_failure(&node.log, String::new()).unwrap();
    node.store.save_failure(&node.store.failures()[0]).unwrap();
    node.store.record_failure(&node.log, String::new()).unwrap();
    assert!(node.store.failures().is_empty());
    assert_eq!(node.read(LogQuery::default()).await, Vec::from_iter(0..35));
    node.reboot();
    assert_eq!(node.read(LogQuery::default()).await, Vec::from_iter(0..35));
}

#[test]
fn a_late_write_does_not_recreate_a_removed_log() {
    let node = Node::new();
    node.run(0..5, Some(5000));
    node.store.remove(&node.log).unwrap();
    node.store.copy(&node.log, 5000).unwrap();
    assert!(!node.saved().exists());
}

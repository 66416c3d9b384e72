//! An idle cluster.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use crate::test_node::TestNodes;

/// Every file below a directory, with its contents and modification time.
fn files(directory: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let written = fs::metadata(&path).and_then(|it| it.modified()).unwrap();
            found.insert(path.clone(), (fs::read(&path).unwrap(), written));
        }
    }
    found
}

#[test]
fn an_idle_cluster_writes_nothing() {
    let nodes = TestNodes::with_managers(3);
    let leader = nodes.await_leader();
    nodes.create(leader, 1);
    nodes.await_agreement(0..3);
    let before: Vec<_> = (0..3).map(|node| files(&nodes.directory(node))).collect();
    std::thread::sleep(Duration::from_secs(5));
    for (node, before) in before.into_iter().enumerate() {
        assert!(files(&nodes.directory(node)) == before, "node {node} wrote");
    }
    assert_eq!(nodes.leader(), Some(leader), "the leader is unchanged");
}

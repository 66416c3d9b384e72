//! Full disks, and the bytes written per commit. Needs root to mount a file system on the node's
//! directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use bramble_cluster::{Command as Change, NodeDescription};
use bramble_manager::consensus::ProposeError;

use crate::test_node::{TestNodes, create_command, missing, node, service_id, wait_until};

/// A file system that is unmounted on drop.
struct Disk(PathBuf);

impl Disk {
    /// A small tmpfs.
    fn small(directory: &Path) -> Self {
        Self::mount(directory, &["-t", "tmpfs", "-o", "size=24m", "tmpfs"])
    }

    /// A file-backed ext4 file system with 4 KiB blocks, as on an SD card.
    fn ext4(directory: &Path, file: &Path) -> Self {
        let empty = fs::File::create(file).unwrap();
        empty.set_len(300 * 1024 * 1024).unwrap();
        let created = Command::new("mkfs.ext4").args(["-q", "-b", "4096"]).arg(file).status();
        assert!(created.is_ok_and(|created| created.success()), "this test needs mkfs.ext4");
        Self::mount(directory, &["-o", "loop,noatime", file.to_str().unwrap()])
    }

    fn mount(directory: &Path, arguments: &[&str]) -> Self {
        fs::create_dir_all(directory).expect("a mount point");
        let mounted = Command::new("mount").args(arguments).arg(directory).status();
        let is_mounted = mounted.expect("there is a `mount` command").success();
        assert!(is_mounted, "this test mounts a file system, so run it as root");
        Self(directory.to_owned())
    }

    /// The number of bytes written to its block device.
    fn written(&self) -> u64 {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let directory = self.0.to_str().unwrap();
        let line = mounts.lines().find(|line| line.split(' ').nth(1) == Some(directory));
        let device = line.and_then(|line| line.split(' ').next()).unwrap();
        let name = Path::new(device).file_name().unwrap().to_str().unwrap();
        let counts = fs::read_to_string(format!("/sys/block/{name}/stat")).unwrap();
        let sectors = counts.split_whitespace().nth(6).and_then(|count| count.parse::<u64>().ok());
        sectors.unwrap() * 512
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Fills the disk and returns the filler file.
fn fill(directory: &Path) -> PathBuf {
    let filler = directory.join("rest");
    fs::write(&filler, vec![7; 64 * 1024 * 1024]).expect_err("the disk is full");
    filler
}

#[test]
fn a_full_disk_rejects_writes_with_a_clear_error_until_space_is_freed() {
    let mut nodes = TestNodes::started(1);
    let directory = nodes.directory(0);
    let _disk = Disk::small(&directory);
    nodes.bootstrap(0);
    nodes.create(0, 1);
    let filler = directory.join("filler");
    fs::write(&filler, vec![7; 10 * 1024 * 1024]).expect("space is allocated");
    // Free space is cached for a second.
    let full = ProposeError::DiskFull { node: node(0) };
    wait_until("free space is rechecked", || {
        nodes.propose(0, create_command(0)) == Err(full.clone())
    });
    let text = full.to_string();
    assert!(text.starts_with("the disk of node 0000000000000000000000000 is full"), "{text}");
    assert!(nodes.leadership(0).is_leader_here, "the node remains the leader");
    // A restart needs no free space.
    let rest = fill(&directory);
    nodes.kill(0);
    nodes.start(0);
    wait_until("the node leads again", || nodes.leadership(0).is_leader_here);
    assert!(missing(&nodes.state(0), [1]).is_empty());
    fs::remove_file(&filler).expect("remove the filler");
    fs::remove_file(rest).expect("remove the filler");
    wait_until("free space is rechecked", || nodes.propose(0, create_command(2)).is_ok());
    nodes.kill(0);
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership_transparently() {
    let mut nodes = TestNodes::started(3);
    let directory = nodes.directory(0);
    let _disk = Disk::small(&directory);
    nodes.bootstrap(0);
    nodes.change_voters(0, 0..3).expect("the voters changed");
    nodes.create(0, 1);
    fill(&directory);
    nodes.await_all(0..3, "another node leads", |_, leadership| {
        leadership.leader.is_some_and(|leader| leader != node(0))
    });
    let leader = nodes.await_leader();
    nodes.create(0, 2);
    assert!(missing(&nodes.await_agreement(0..3), 1..3).is_empty(), "the full node follows");
    assert_eq!(nodes.await_leader(), leader, "the node remains the leader");
    nodes.kill(0);
}

#[test]
fn removals_and_failover_work_with_every_disk_full() {
    let mut nodes = TestNodes::started(3);
    let _disks: Vec<Disk> = (0..3).map(|number| Disk::small(&nodes.directory(number))).collect();
    nodes.bootstrap(0);
    nodes.change_voters(0, 0..3).expect("the voters changed");
    for service in 0..4 {
        nodes.create(0, service);
    }
    for number in 0..3 {
        fill(&nodes.directory(number));
    }
    wait_until("free space is rechecked", || {
        matches!(nodes.propose(1, create_command(9)), Err(ProposeError::DiskFull { .. }))
    });
    let remove = |nodes: &TestNodes, via: usize, service: usize| {
        let removal = Change::RemoveService { id: service_id(service) };
        nodes.propose(via, removal).expect("commit the entry").expect("apply the command");
    };
    remove(&nodes, 1, 0);
    let lost = nodes.await_leader();
    nodes.kill(lost);
    let next = nodes.await_leader();
    remove(&nodes, next, 1);
    nodes.start(lost);
    remove(&nodes, lost, 2);
    assert_eq!(missing(&nodes.await_agreement(0..3), 0..4), [0, 1, 2].into());
    (0..3).for_each(|number| nodes.kill(number));
}

#[test]
fn a_log_uses_its_reserve_and_reallocates_it_when_space_is_freed() {
    let mut nodes = TestNodes::started(1);
    let directory = nodes.directory(0);
    let _disk = Disk::small(&directory);
    nodes.bootstrap(0);
    let filler = fill(&directory);
    // Node descriptions are still accepted. Each is 64 KiB, and the disk has no space for any.
    let describe = |nodes: &TestNodes, time: usize| {
        let label = |number| (format!("{number}"), format!("{time:04096}"));
        let engine_labels = (0..16).map(label).collect();
        let description = NodeDescription { engine_labels, ..NodeDescription::default() };
        nodes.propose(0, Change::DescribeNode { id: node(0), description })
    };
    let full = ProposeError::DiskFull { node: node(0) };
    let is_committed = |time: &usize| describe(&nodes, *time).is_ok_and(|outcome| outcome.is_ok());
    let committed = (0..1_000).take_while(is_committed).count();
    assert!((40..80).contains(&committed), "{committed}");
    assert_eq!(describe(&nodes, 0), Err(full.clone()));
    nodes.kill(0);
    nodes.start(0);
    wait_until("the node leads again", || nodes.leadership(0).is_leader_here);
    assert_eq!(describe(&nodes, 0), Err(full));
    fs::remove_file(filler).expect("remove the filler");
    for time in 0..committed {
        describe(&nodes, time).expect("commit the entry").expect("apply the command");
    }
    nodes.kill(0);
}

#[test]
fn a_commit_writes_little_more_than_a_block() {
    const COMMITS: usize = 500;
    let mut nodes = TestNodes::started(1);
    let directory = nodes.directory(0);
    let disk = Disk::ext4(&directory, &directory.with_extension("image"));
    nodes.bootstrap(0);
    let settle = || drop(Command::new("sync").arg("--file-system").arg(&directory).status());
    settle();
    let before = disk.written();
    for service in 0..COMMITS {
        nodes.create(0, service);
    }
    settle();
    let per_commit = (disk.written() - before) / COMMITS as u64;
    println!("{per_commit} bytes a commit reach the disk");
    assert!(per_commit < 8 * 1024, "{per_commit} bytes");
    nodes.kill(0);
}

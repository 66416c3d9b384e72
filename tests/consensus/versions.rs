//! Boards of different versions in one cluster: this firmware, and one that knows an object and a
//! field more (the feature `newer` of `cluster`).

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use tempfile::TempDir;
use tokio::io::DuplexStream;

use crate::board::wait_until;

/// Bytes that a cable holds.
const CABLE: usize = 64 * 1024;

/// A running board, of whichever firmware.
trait Member: Send {
    /// Founds a cluster with three managers to come, boards 0 to 2.
    fn found(&self);
    /// Makes these boards the managers.
    fn choose(&self, voters: &[u128]);
    /// Creates a service with a name.
    fn create(&self, name: &str) -> Result<(), String>;
    /// Writes so much that a snapshot replaces the log's beginning.
    fn write_much(&self);
    /// Creates what only the newer firmware knows.
    fn put_lamp(&self) -> Result<(), String>;
    /// Tells the cluster whether a board is there, and by which firmware.
    fn tell(&self, board: u128, is_newer: bool, is_there: bool);
    fn services(&self) -> Vec<String>;
    fn has_lamp(&self) -> bool;
    fn leader(&self) -> Option<u128>;
    /// Why it takes no part.
    fn outdated(&self) -> Option<String>;
}

type Serve = Arc<dyn Fn(u128, DuplexStream) + Send + Sync>;

/// Cables from each board to each.
#[derive(Clone, Default)]
struct Switch(Arc<Mutex<BTreeMap<u128, Serve>>>);

impl Switch {
    fn connect(&self, from: u128, to: u128) -> io::Result<DuplexStream> {
        let serve = self.0.lock().unwrap().get(&to).cloned();
        let serve = serve.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(CABLE);
        serve(from, far);
        Ok(near)
    }
}

/// What a firmware's boards are, by its crates.
macro_rules! firmware {
    ($name:ident, $cluster:ident, $manager:ident, $lamp:expr, $has_lamp:expr) => {
        mod $name {
            use std::{path::Path, sync::Arc, time::Duration};

            use tokio::runtime::Runtime;
            use $cluster::{
                CertificateAuthority, Cluster, ClusterId, ClusterState, Command, Digest,
                JoinSecrets, NodeAdmission, NodeDescription, NodeId, NodeSpec, NodeState,
                ServiceId, ServiceMode, ServiceSpec, TaskSpec, Timestamp, Version,
                format::{Vocabulary, decode, encode},
            };
            use $manager::{
                BoxedStream, DiskKey,
                consensus::{Consensus, ConsensusConfig, ProposeError},
            };

            use super::{Member, Switch, vocabulary};

            struct Board {
                consensus: Consensus,
                runtime: Option<Runtime>,
            }

            /// As SIGKILL would.
            impl Drop for Board {
                fn drop(&mut self) {
                    if let Some(runtime) = self.runtime.take() {
                        runtime.shutdown_timeout(Duration::from_secs(5));
                    }
                }
            }

            /// What this firmware says that it understands.
            pub(super) fn own_vocabulary() -> Vec<u8> {
                encode(Vocabulary::own())
            }

            pub(super) fn start(me: u128, folder: &Path, switch: &Switch) -> Box<dyn Member> {
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(2)
                    .enable_all()
                    .build()
                    .expect("a runtime");
                let dialled = switch.clone();
                let consensus = runtime.block_on(Consensus::start(ConsensusConfig {
                    node: NodeId::from_random(me),
                    folder: folder.to_owned(),
                    key: DiskKey::derive(&me.to_le_bytes()),
                    dial: Arc::new(move |to| {
                        let connected = dialled.connect(me, to.id.bits());
                        Box::pin(async { Ok(Box::new(connected?) as BoxedStream) })
                    }),
                    trusts: Arc::new(|_| true),
                    managers: Arc::new(|| (0..3).map(NodeId::from_random).collect()),
                    wall_clock: Arc::new(|| Timestamp::from_millis(1)),
                    runtime: runtime.handle().clone(),
                }));
                let consensus = consensus.expect("the consensus starts");
                let (serving, handle) = (consensus.clone(), runtime.handle().clone());
                let serve = move |from: u128, stream| {
                    let consensus = serving.clone();
                    let from = NodeId::from_random(from);
                    handle.spawn(async move { consensus.serve(from, Box::new(stream)).await });
                };
                switch.0.lock().unwrap().insert(me, Arc::new(serve));
                Box::new(Board { consensus, runtime: Some(runtime) })
            }

            impl Board {
                fn run<T>(&self, work: impl Future<Output = T>) -> T {
                    self.runtime.as_ref().expect("it has a runtime").block_on(work)
                }

                /// As a person does, who tries again when boards are too busy to agree on a leader.
                fn propose(&self, command: Command) -> Result<(), String> {
                    let outcomes = self.run(async {
                        for _ in 0..10 {
                            match self.consensus.propose(vec![command.clone()]).await {
                                Err(ProposeError::NoQuorum { may_apply: false, .. }) => {}
                                done => return done,
                            }
                        }
                        self.consensus.propose(vec![command]).await
                    });
                    let outcome = outcomes.map_err(|error| error.to_string())?.remove(0);
                    outcome.map(|_| ()).map_err(|error| error.to_string())
                }

                fn state(&self) -> Arc<ClusterState> {
                    Arc::clone(&self.consensus.state().borrow())
                }
            }

            fn admission(board: u128) -> NodeAdmission {
                let hostname = format!("board-{board}");
                let digit = u8::try_from(board).expect("few boards");
                NodeAdmission {
                    id: NodeId::from_random(board),
                    spec: NodeSpec::default(),
                    description: NodeDescription { hostname, ..NodeDescription::default() },
                    key: Digest::from_bytes([digit; 32]),
                }
            }

            impl Member for Board {
                fn found(&self) {
                    let cluster = Cluster {
                        id: ClusterId::from_random(1),
                        founder: NodeId::from_random(0),
                        version: Version::default(),
                        created_at: Timestamp::default(),
                        updated_at: Timestamp::default(),
                        spec: Default::default(),
                        authority: CertificateAuthority {
                            certificate: vec![1],
                            private_key: vec![2],
                        },
                        join_secrets: JoinSecrets { worker: [0; 16], manager: [1; 16] },
                        former_authorities: Vec::new(),
                        unlock_key: None,
                    };
                    let node = Box::new(admission(0));
                    let founding = Command::Found { cluster: Box::new(cluster), node };
                    let founded = self.run(self.consensus.found(vec![founding]));
                    founded.expect("founded").remove(0).expect("accepted");
                    for board in 1..4 {
                        self.propose(Command::AdmitNode(Box::new(admission(board)))).unwrap();
                    }
                }

                fn choose(&self, voters: &[u128]) {
                    let voters = voters.iter().copied().map(NodeId::from_random).collect();
                    self.run(self.consensus.change_voters(voters)).expect("the voters changed");
                }

                fn create(&self, name: &str) -> Result<(), String> {
                    let mut task = TaskSpec::default();
                    task.container.image.name = "whoami".to_owned();
                    let spec = ServiceSpec {
                        name: name.to_owned(),
                        labels: Default::default(),
                        mode: ServiceMode::Replicated { replicas: 0 },
                        task: Arc::new(task),
                        update: Default::default(),
                        rollback: Default::default(),
                        endpoint: Default::default(),
                        registry_login: Default::default(),
                    };
                    let id = name.bytes().fold(0, |id, byte| id * 256 + u128::from(byte));
                    let id = ServiceId::from_random(id);
                    self.propose(Command::CreateService { id, spec: Box::new(spec) })
                }

                fn write_much(&self) {
                    for batch in 0..60_u8 {
                        let proposals = (0..50_u8).map(async |number| {
                            let mut worker = [0; 16];
                            worker[..2].copy_from_slice(&[batch, number]);
                            let secrets = JoinSecrets { worker, manager: [1; 16] };
                            let rotation = Command::RotateJoinSecrets { secrets };
                            // On a busy machine a leader loses its followers now and then.
                            while self.consensus.propose(vec![rotation.clone()]).await.is_err() {}
                        });
                        self.run(futures_util::future::join_all(proposals));
                    }
                }

                fn put_lamp(&self) -> Result<(), String> {
                    let lamp: fn() -> Command = $lamp;
                    self.propose(lamp())
                }

                fn tell(&self, board: u128, is_newer: bool, is_there: bool) {
                    let understands = decode(&vocabulary(is_newer)).expect("a vocabulary");
                    let id = NodeId::from_random(board);
                    let description =
                        NodeDescription { understands, ..admission(board).description };
                    self.propose(Command::DescribeNode { id, description }).expect("described");
                    let state = if is_there { NodeState::Ready } else { NodeState::Down };
                    let (version, message) = (Version(0), String::new());
                    self.propose(Command::SetNodeState { id, version, state, message })
                        .expect("told");
                }

                fn services(&self) -> Vec<String> {
                    self.state().services().values().map(|it| it.spec.name.clone()).collect()
                }

                fn has_lamp(&self) -> bool {
                    let has_lamp: fn(&ClusterState) -> bool = $has_lamp;
                    has_lamp(&self.state())
                }

                fn leader(&self) -> Option<u128> {
                    self.consensus.leadership().borrow().leader.map(NodeId::bits)
                }

                fn outdated(&self) -> Option<String> {
                    self.consensus.outdated().map(str::to_owned)
                }
            }
        }
    };
}

firmware!(
    today,
    bramble_cluster,
    bramble_manager,
    || panic!("this firmware knows no lamps"),
    |_| false
);
firmware!(
    newer,
    bramble_newer_cluster,
    bramble_newer_manager,
    || Command::PutLamp { id: 1, name: "hall".to_owned() },
    |state| !state.lamps().is_empty()
);

fn vocabulary(is_newer: bool) -> Vec<u8> {
    if is_newer { newer::own_vocabulary() } else { today::own_vocabulary() }
}

/// Four boards, three of them managers to begin with.
struct Boards {
    folder: TempDir,
    switch: Switch,
    members: [Option<Box<dyn Member>>; 4],
}

impl Boards {
    /// A cluster of boards with these firmwares.
    fn new(are_newer: [bool; 4]) -> Self {
        let folder = TempDir::new().expect("a folder");
        let members = [None, None, None, None];
        let mut boards = Self { folder, switch: Switch::default(), members };
        for (board, is_newer) in are_newer.into_iter().enumerate() {
            boards.start(board, is_newer);
        }
        boards.at(0).found();
        boards.at(0).choose(&[0, 1, 2]);
        for (board, is_newer) in (0..).zip(are_newer) {
            boards.at(0).tell(board, is_newer, true);
        }
        boards
    }

    fn at(&self, board: usize) -> &dyn Member {
        self.members[board].as_deref().expect("the board runs")
    }

    fn folder(&self, board: usize) -> PathBuf {
        self.folder.path().join(board.to_string())
    }

    fn start(&mut self, board: usize, is_newer: bool) {
        let start = if is_newer { newer::start } else { today::start };
        self.members[board] = Some(start(board as u128, &self.folder(board), &self.switch));
    }

    fn kill(&mut self, board: usize) {
        self.switch.0.lock().unwrap().remove(&(board as u128));
        self.members[board] = None;
    }

    /// Starts a board with another firmware, and tells the cluster once it is back.
    fn exchange(&mut self, board: usize, is_newer: bool) {
        self.kill(board);
        self.start(board, is_newer);
        let other = (board + 1) % 3;
        wait_until("somebody leads", || self.at(other).leader().is_some());
        self.at(other).tell(board as u128, is_newer, true);
    }

    fn await_service(&self, boards: &[usize], name: &str) {
        for board in boards {
            wait_until(&format!("board {board} knows {name}"), || {
                self.at(*board).services().iter().any(|known| known == name)
            });
        }
    }
}

/// What is in a folder, byte by byte.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        match path.is_dir() {
            true => found.extend(contents(&path)),
            false => drop(found.insert(path.clone(), fs::read(&path).expect("a file"))),
        }
    }
    found
}

#[test]
fn a_cluster_is_updated_board_by_board_and_learns_new_words_when_all_know_them() {
    let mut boards = Boards::new([false; 4]);
    boards.at(0).create("before").expect("created");
    for board in [2, 1] {
        boards.exchange(board, true);
        boards.at(board).create(&format!("by-{board}")).expect("old words go on working");
    }
    boards.await_service(&[0, 1, 2], "by-1");
    let refused = boards.at(1).put_lamp().expect_err("board 0 would not understand");
    assert!(refused.starts_with("update node board-0 first"), "{refused}");
    boards.exchange(0, true);
    let refused = boards.at(1).put_lamp().expect_err("board 3 is a worker, and counts too");
    assert!(refused.starts_with("update node board-3 first"), "{refused}");
    boards.at(0).tell(3, false, false);
    boards.at(1).put_lamp().expect("who is away blocks nothing");
    for board in 0..3 {
        wait_until("it is everywhere", || boards.at(board).has_lamp());
    }
    assert_eq!(boards.at(0).services().len(), 3, "nothing was lost on the way");
}

#[test]
fn a_board_that_falls_back_leaves_what_it_does_not_know_as_it_is() {
    let mut boards = Boards::new([true; 4]);
    boards.at(0).put_lamp().expect("all know it");
    wait_until("it is on board 2", || boards.at(2).has_lamp());
    boards.kill(2);
    let before = contents(&boards.folder(2));
    boards.start(2, false);
    let reason = boards.at(2).outdated().expect("it cannot read its log");
    assert!(reason.contains("newer version"), "{reason}");
    boards.at(0).create("meanwhile").expect("two of three are a quorum");
    assert!(boards.at(2).services().is_empty(), "it takes no part");
    boards.kill(2);
    assert!(contents(&boards.folder(2)) == before, "its files were touched");
    boards.start(2, true);
    boards.await_service(&[2], "meanwhile");
    assert!(boards.at(2).has_lamp());
}

#[test]
fn a_manager_that_was_away_is_told_nothing_that_it_does_not_know() {
    let mut boards = Boards::new([true, true, false, true]);
    boards.kill(2);
    boards.at(0).tell(2, false, false);
    boards.at(0).put_lamp().expect("who is away blocks nothing");
    boards.start(2, false);
    boards.at(0).create("after").expect("the others go on");
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(!boards.at(2).services().contains(&"after".to_owned()), "it would have half of it");
    boards.exchange(2, true);
    boards.await_service(&[2], "after");
    assert!(boards.at(2).has_lamp());
}

#[test]
fn snapshots_of_either_firmware_are_read_by_the_other() {
    for is_newer in [false, true] {
        let boards = Boards::new([is_newer, is_newer, is_newer, !is_newer]);
        boards.at(0).create("first").expect("created");
        boards.at(0).write_much();
        let leader = boards.at(0).leader().expect("somebody leads");
        let leader = usize::try_from(leader).expect("a board");
        let snapshot = |board: usize| boards.folder(board).join("snapshot/snapshot");
        wait_until("there is a snapshot", || snapshot(leader).exists());
        boards.at(leader).choose(&[0, 1, 2, 3]);
        boards.await_service(&[3], "first");
        assert!(snapshot(3).exists(), "it came as a snapshot");
    }
}

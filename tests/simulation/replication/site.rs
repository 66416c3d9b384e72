//! The simulated nodes and their leader.

use std::{collections::BTreeMap, fmt::Debug, ops::Range, sync::Arc};

use bramble_cluster::{
    Assignment, ClusterState, Command, CopyId, Entry, Labels, Mount, MountKind, NodeAdmission,
    NodeDescription, NodeId, REPLICATION_AVAILABLE, REPLICATION_LABEL, Replication,
    ReplicationCommand, ReplicationStep, ServiceId, ServiceMode, ServiceSpec, TaskId, TaskSpec,
    TaskState, Timestamp, Version, Volume, VolumeCommand, VolumeCopy, VolumeId, VolumeReport,
    format::SchemaCapabilities,
};
use bramble_planner::{
    Contact, Planner, SessionView,
    volumes::mirror::{Link, Memory, Step},
};

use super::{
    Counts, Weakening,
    history::{Contents, History},
};
use crate::{Options, Random, Violation, invariants::CheckResult, world::World};

/// The sizes of the volumes. A larger one takes longer to resync.
pub(super) const SIZES: [u64; 3] = [32 << 20, 64 << 20, 256 << 20];
/// The volumes, as indexes.
pub(super) const VOLUMES: Range<usize> = 0..SIZES.len();

/// The index of a host, and that of a volume.
pub(super) type CopyIndex = (usize, usize);

pub(super) const fn volume_id(volume: usize) -> VolumeId {
    VolumeId::from_random(volume as u128 + 1)
}

/// A node that can hold a copy. Each fault lasts until the time in its field.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) off_until: u64,
    pub(super) crashed_until: u64,
    pub(super) leaderless_until: u64,
    pub(super) unlinked_until: u64,
    pub(super) failing_until: u64,
    /// The period in which the disk completes no I/O.
    pub(super) hang: Range<u64>,
    pub(super) unmountable_until: u64,
    /// The disk has no space for a new or larger image.
    pub(super) full_until: u64,
    /// The disk fails, and its images cannot be found.
    pub(super) unplugged_until: u64,
    pub(super) copies: [Replica; SIZES.len()],
    pub(super) tasks: BTreeMap<TaskId, TaskState>,
    pub(super) daemon: Daemon,
}

/// A host's state for one volume.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Replica {
    /// The size at which the volume is full.
    pub(super) full_size: u64,
    pub(super) plain: Option<Contents>,
    pub(super) image: Option<Image>,
    pub(super) device: Option<Device>,
}

/// The daemon's in-memory state, which a crash erases.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    pub(super) known: Option<Arc<(ClusterState, Assignment)>>,
    pub(super) workers: [Worker; SIZES.len()],
}

/// The daemon's loop for one volume.
#[derive(Debug, Default)]
pub(super) struct Worker {
    pub(super) memory: Memory,
    pub(super) request: Option<Request>,
}

/// A proposal whose response a daemon awaits.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) ticket: u64,
    pub(super) step: Step,
    pub(super) basis: Replication,
    pub(super) deadline: u64,
    pub(super) is_accepted: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Image {
    pub(super) id: CopyId,
    pub(super) placed: Version,
    pub(super) size: u64,
    /// The size of its DRBD device.
    pub(super) device_size: u64,
    pub(super) cached: Contents,
    /// The contents that survive a power cut.
    pub(super) flushed: Contents,
    /// False for a blank image and during a resync. A stale image is consistent.
    pub(super) is_consistent: bool,
    pub(super) generation: Generation,
}

/// What DRBD's identifiers say about an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Generation {
    /// They match its contents.
    #[default]
    Own,
    /// It seems to be a successor of the primary's copy, although it is stale.
    Newer,
    /// It yields to any other copy.
    Erased,
}

/// DRBD's state in the kernel.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Device {
    pub(super) is_primary: bool,
    pub(super) has_failed: bool,
    pub(super) link: Link,
    pub(super) peer: NodeId,
    /// Equal on both ends of a connection.
    pub(super) session: u64,
    pub(super) may_discard: bool,
    /// Whether the peer counts as up to date, so that no write completes without it.
    pub(super) needs_peer: bool,
    pub(super) is_writing: bool,
    /// Whether a verification finds a difference.
    pub(super) differs: bool,
    /// The claim of a mount that admits no task yet.
    pub(super) withheld: Option<u64>,
}

pub(super) struct Site {
    pub(super) random: Random,
    pub(super) weakening: Option<Weakening>,
    pub(super) counts: Counts,
    /// The simulated time in milliseconds.
    pub(super) now: u64,
    pub(super) state: ClusterState,
    pub(super) hosts: Vec<Host>,
    pub(super) histories: [History; SIZES.len()],
    pub(super) no_quorum_until: u64,
    pub(super) is_healing: bool,
    /// Whether a disk has failed or been destroyed since the last recovery.
    pub(super) has_lost_disk: bool,
    is_traced: bool,
    sessions: SessionView,
    planner: Planner,
    /// The pending proposals, by commit time and ticket.
    proposals: BTreeMap<(u64, u64), Vec<Command>>,
}

impl Site {
    /// A leader without DRBD, two or three hosts, and a service with plain volumes.
    pub(super) fn new(seed: u64, weakening: Option<Weakening>, is_traced: bool) -> Self {
        let mut world = World::new(seed, Options { tracks_volumes: true, ..Options::default() });
        let leader = world.nodes[0].id;
        let mut site = Self {
            random: Random::new(!seed),
            weakening,
            counts: Counts::new(),
            now: 1_000,
            state: ClusterState::default(),
            hosts: Vec::new(),
            histories: Default::default(),
            no_quorum_until: 0,
            is_healing: true,
            has_lost_disk: false,
            is_traced,
            sessions: SessionView { leader, voters: [leader].into(), ..SessionView::default() },
            planner: Planner::default(),
            proposals: BTreeMap::new(),
        };
        site.commit(vec![
            world.bootstrap_command(),
            service(),
            Command::Volume(VolumeCommand::Track),
        ]);
        site.hosts = (0..site.random.between(2, 3)).map(|_| site.admit()).collect();
        site.hosts[0].copies.iter_mut().for_each(|copy| copy.plain = Some(0));
        for node in Vec::from_iter(site.state.nodes().keys().copied()) {
            let copy = |volume| VolumeCopy {
                id: volume_id(volume),
                name: format!("data-{volume}"),
                ..VolumeCopy::default()
            };
            let copies = VOLUMES.map(copy).filter(|_| node == site.hosts[0].id).collect();
            let report =
                VolumeReport { node, seen: site.state.version(), copies, failures: [].into() };
            site.commit(vec![Command::Volume(VolumeCommand::Report(report))]);
        }
        site
    }

    pub(super) fn admit(&mut self) -> Host {
        let id = NodeId::from_random(self.state.version().0.into());
        let description = NodeDescription {
            hostname: format!("pi-{}", id.bits()),
            capabilities: SchemaCapabilities::own().clone(),
            engine_labels: [(REPLICATION_LABEL.into(), REPLICATION_AVAILABLE.into())].into(),
            ..NodeDescription::default()
        };
        let node =
            NodeAdmission { id, description, spec: Default::default(), key: Default::default() };
        self.commit(vec![Command::AdmitNode(Box::new(node))]);
        Host { id, ..Host::default() }
    }

    pub(super) fn volume(&self, volume: usize) -> &Volume {
        self.state.volumes().get(volume_id(volume)).expect("the volume exists")
    }

    pub(super) fn copy(&mut self, (host, volume): CopyIndex) -> &mut Replica {
        &mut self.hosts[host].copies[volume]
    }

    /// Advances the clock, and lets the leader, the daemons and the kernels act in a random order.
    pub(super) fn tick(&mut self, milliseconds: u64) -> CheckResult {
        self.now += milliseconds;
        self.run_leader()?;
        for _ in 0..4 * self.hosts.len() * SIZES.len() {
            let copy_index = (self.random.index(self.hosts.len()), self.random.index(SIZES.len()));
            self.check_copies(copy_index.1)?;
            if self.random.percent(40) {
                self.run_daemon(copy_index);
            } else {
                self.run_kernel(copy_index)?;
            }
        }
        Ok(())
    }

    pub(super) fn reaches_leader(&self, host: usize) -> bool {
        let it = &self.hosts[host];
        [self.no_quorum_until, it.off_until, it.crashed_until, it.leaderless_until]
            .iter()
            .all(|until| *until <= self.now)
    }

    /// Returns the proposal's ticket.
    pub(super) fn propose(&mut self, commands: Vec<Command>) -> u64 {
        let ticket = self.random.next_u64();
        let delay = match self.random.between(0, 19) {
            _ if self.is_healing => 0,
            0 => return ticket,
            1 | 2 => self.random.wait(8_000),
            _ => self.random.between(0, 300),
        };
        self.proposals.insert((self.now + delay, ticket), commands);
        ticket
    }

    /// Returns whether all commands were accepted.
    pub(super) fn commit(&mut self, mut commands: Vec<Command>) -> bool {
        for command in &mut commands {
            if self.weakening == Some(Weakening::UncheckedEpoch)
                && let Command::Volume(VolumeCommand::Replication(ReplicationCommand::Step {
                    id,
                    epoch,
                    ..
                })) = command
                && let Some(replication) =
                    self.state.volumes().get(*id).and_then(|it| it.replication.as_ref())
            {
                *epoch = replication.epoch;
            }
        }
        let entry = Entry { at: Timestamp::from_millis(self.now), commands };
        let outcomes = self.state.apply(&entry);
        for (command, outcome) in entry.commands.iter().zip(&outcomes) {
            self.trace(&(command, outcome));
            match command {
                _ if outcome.is_err() => {}
                Command::Volume(VolumeCommand::Replication(ReplicationCommand::Step {
                    step,
                    ..
                })) => self.count(step),
                Command::Volume(VolumeCommand::Replication(other)) => self.count(other),
                _ => {}
            }
        }
        outcomes.iter().all(Result::is_ok)
    }

    /// Counts an enum's value under the name of its variant.
    pub(super) fn count(&mut self, event: &impl Debug) {
        let name = format!("{event:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        *self.counts.entry(name).or_default() += 1;
    }

    pub(super) fn trace(&self, event: &impl Debug) {
        if self.is_traced {
            println!("{:>9} {event:?}", self.now);
        }
    }

    fn run_leader(&mut self) -> CheckResult {
        let now = Timestamp::from_millis(self.now);
        if self.now < self.no_quorum_until {
            self.sessions.leading_since = now;
            self.sessions.contacts.clear();
            return Ok(());
        }
        while let Some(due) = self.proposals.first_entry().filter(|it| it.key().0 <= self.now) {
            let ((_, ticket), commands) = due.remove_entry();
            let is_accepted = self.commit(commands);
            let gets_response = self.is_healing || self.random.percent(90);
            let workers = self.hosts.iter_mut().flat_map(|host| &mut host.daemon.workers);
            let mut requests = workers.filter_map(|worker| worker.request.as_mut());
            if let Some(request) = requests.find(|it| it.ticket == ticket && gets_response) {
                (request.is_accepted, request.deadline) = (is_accepted, self.now);
            }
        }
        let present =
            (0..self.hosts.len()).filter(|it| self.reaches_leader(*it)).map(|it| self.hosts[it].id);
        for node in Vec::from_iter(present.chain([self.sessions.leader])) {
            self.sessions
                .contacts
                .insert(node, Contact { last_contact: now, is_connected: true, is_leaving: false });
        }
        let commands = self.planner.plan(&self.state, &self.sessions, now).commands;
        commands.iter().try_for_each(|command| self.check_nomination(command))?;
        if !commands.is_empty() {
            self.propose(commands);
        }
        Ok(())
    }

    /// A volume leaves a primary that is merely down only if all the others can follow.
    fn check_nomination(&self, command: &Command) -> CheckResult {
        let Command::Volume(VolumeCommand::Replication(ReplicationCommand::Step {
            id,
            step: ReplicationStep::Nominate(Some(nominee)),
            ..
        })) = command
        else {
            return Ok(());
        };
        let mut volumes = VOLUMES.map(|volume| self.volume(volume));
        let is_voluntary = volumes.clone().find(|volume| volume.copy.id == *id).is_some_and(|it| {
            self.state.member(it.node).is_some()
                && it.replication.as_ref().is_some_and(|record| record.is_in_sync(it.node))
        });
        let is_behind = |volume: &&Volume| {
            volume.node != *nominee
                && volume.replication.as_ref().is_none_or(|record| !record.is_in_sync(*nominee))
        };
        match volumes.find(is_behind).filter(|_| is_voluntary) {
            Some(volume) => Err(Violation {
                invariant: "groups_fail_over_whole",
                text: format!("{nominee} was nominated for {id}, but lacks {}", volume.copy.name),
            }),
            None => Ok(()),
        }
    }
}

fn service() -> Command {
    let mut task = TaskSpec::default();
    task.container.image.name = "docker.io/library/postgres:latest".into();
    for volume in VOLUMES {
        let (name, labels, options) = (format!("data-{volume}"), Labels::new(), Labels::new());
        let target = format!("/{name}");
        let kind = MountKind::Volume { name, labels, no_copy: false, options };
        task.container.mounts.push(Mount { kind, target, is_read_only: false });
    }
    let spec = ServiceSpec {
        name: "db".to_owned(),
        labels: Labels::new(),
        mode: ServiceMode::Replicated { replicas: 1 },
        task: Arc::new(task),
        update: Default::default(),
        rollback: Default::default(),
        endpoint: Default::default(),
        registry_login: Default::default(),
    };
    Command::CreateService { id: ServiceId::from_random(1), spec: Box::new(spec) }
}

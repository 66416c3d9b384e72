//! Health warnings: faults that only a node can observe. It publishes them in an engine label.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, Node, NodeId, NodeState, PROBLEMS_LABEL, StackOwner, Timestamp, limits,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Action, Finding, Problem, ProblemKind, Remedy, Reporter, SETTLE, Severity, Subject,
    SubjectKind, filling,
    memory::Shortage,
    policy,
    remedy::quoted,
    repository::RepositoryFault,
    route::ClosedRoute,
    source::Source,
    topic::{Scope, Topic},
};
use crate::{
    backup::protection::backup_node,
    layer::{DISPOSABLE_LABEL, Layer, disposable_paths},
    why::text::cause_suffix,
};

/// The engine label with a node's health warnings as JSON. [`PROBLEMS_LABEL`] has only their texts.
pub const CONDITIONS_LABEL: &str = "board.conditions";
/// Replaces the node in the key of a warning that does not depend on which node raises it.
pub(super) const SHARED: &str = "cluster";
/// The part of an object's name that a key includes.
pub(super) const NAME_BYTES_MAX: usize = 300;
/// The longest path that a remedy names.
const PATH_BYTES_MAX: usize = 100;

/// A health warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The condition.
    pub about: About,
    /// Its description.
    pub text: String,
}

/// The condition behind a warning, with the name of its object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum About {
    /// The source of the warning identifies it.
    #[default]
    Source,
    /// A volume is missing or faulty.
    Volume(String),
    /// A volume's backup has failed or is overdue.
    Backup(String),
    /// A volume's backups would be lost with it.
    Unprotected(String),
    /// A stack's backup has failed.
    StackBackup(String),
    /// A stack's unattended update has failed.
    StackUpdate(String),
    /// A certificate was not issued or renewed.
    Certificate(String),
    /// A certificate has expired.
    ExpiredCertificate(String),
    /// A service keeps data outside its mounts.
    UnmountedData {
        /// The service's name.
        service: String,
        /// The paths in its container.
        paths: Vec<String>,
    },
    /// This entry in the trash has data from outside a container's mounts.
    TrashedLayer(String),
    /// A repair of the node's file system has left entries in the trash.
    RepairedFiles,
    /// A volume's backups have shrunk sharply.
    ShrunkBackup(String),
    /// A backup target is running out of space.
    FillingTarget {
        /// The target, as its own node names it.
        location: String,
        /// Whether it is on a share, which several nodes may report.
        is_share: bool,
    },
    /// The upkeep of a repository has found a fault.
    Repository {
        /// The name of its volume.
        volume: String,
        /// The fault.
        fault: RepositoryFault,
        /// Whether it is on a share, which several nodes may report.
        is_share: bool,
    },
    /// A service or the whole node is short of memory.
    Memory(Shortage),
    /// Nothing listens on the port behind a route.
    Route(ClosedRoute),
}

/// When warnings began. A new leader continues those of the previous one from this.
#[derive(Debug, Default)]
pub struct Onsets {
    /// The warnings in the cluster state, by key: when each began, and when it disappeared.
    seen: BTreeMap<String, (Timestamp, Option<Timestamp>)>,
    /// The warnings in this node's label. A worker has no cluster state.
    own: BTreeMap<String, Timestamp>,
}

/// An element of [`CONDITIONS_LABEL`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    source: String,
    #[serde(deserialize_with = "known_or_source")]
    about: About,
    since: Timestamp,
    text: String,
}

impl Warning {
    /// Warnings that their source identifies.
    pub fn plain(texts: Vec<String>) -> Vec<Self> {
        texts.into_iter().map(|text| About::Source.warning(text)).collect()
    }
}

impl About {
    /// The data in a layer. A container chooses the paths, so long ones are left out.
    pub fn unmounted_data(layer: Layer) -> Self {
        let mut paths = layer.data;
        paths.retain(|path| path.len() <= PATH_BYTES_MAX && !path.contains(','));
        Self::UnmountedData { service: layer.service, paths }
    }

    /// A warning about this.
    pub const fn warning(self, text: String) -> Warning {
        Warning { about: self, text }
    }
}

impl Onsets {
    /// Notes the warnings in the cluster state.
    pub fn observe(&mut self, state: &ClusterState, now: Timestamp) {
        self.seen.retain(|_, (_, removed)| now.since(*removed.get_or_insert(now)) < SETTLE);
        for (node, record) in current(state) {
            self.seen.insert(record.key(node.id), (record.since, None));
        }
    }

    /// The value of [`CONDITIONS_LABEL`] for a node's warnings and their sources. Texts are
    /// shortened as needed, so that one warning does not displace another.
    pub fn label(
        &mut self,
        node: NodeId,
        now: Timestamp,
        warnings: impl IntoIterator<Item = (Source, Warning)>,
    ) -> Option<String> {
        let (earlier, mut records) = (std::mem::take(&mut self.own), Vec::new());
        for (source, Warning { about, text }) in warnings {
            let mut record = Record { source: source.name().to_owned(), about, since: now, text };
            let key = record.key(node);
            let seen = self
                .seen
                .get(&key)
                .filter(|(_, removed)| removed.is_none_or(|at| now.since(at) < SETTLE));
            record.since =
                *earlier.get(&key).or_else(|| seen.map(|(since, _)| since)).unwrap_or(&now);
            self.own.insert(key, record.since);
            records.push(record);
        }
        loop {
            let label = serde_json::to_string(&records).ok()?;
            let longest = &mut records.iter_mut().max_by_key(|it| it.text.len())?.text;
            if CONDITIONS_LABEL.len() + label.len() <= limits::LABEL_BYTES {
                return Some(label);
            } else if longest.is_empty() {
                records.pop();
            } else {
                longest.truncate(longest.floor_char_boundary(longest.len() / 2));
            }
        }
    }
}

/// Warnings with the same key and text, as from every node of a cluster, are reported once.
pub(super) fn findings(state: &ClusterState) -> Vec<Finding> {
    let (mut records, mut seen) = (Vec::from_iter(current(state)), BTreeSet::new());
    records.retain(|(node, record)| match &record.about {
        About::FillingTarget { location, .. } => filling::is_scheduled(state, node, location),
        _ => true,
    });
    records.sort_by_key(|(_, record)| record.since);
    records.retain(|(node, record)| seen.insert((record.key(node.id), record.text.clone())));
    let finding = |(node, record): (&Node, Record)| Finding {
        problem: record.problem(state, node),
        causes: record.causes(state, node),
    };
    records.into_iter().map(finding).collect()
}

/// Whether a node's last report, however old, has this condition.
pub(super) fn has_reported(node: &Node, about: &About) -> bool {
    records(node).iter().any(|record| record.about == *about)
}

/// Whether a node's last report, however old, has a warning from this source.
pub(super) fn has_source(node: &Node, source: Source) -> bool {
    records(node).iter().any(|record| record.source == source.name())
}

/// The key of the problem that a node cannot mount a disk.
pub(super) fn disks_key(node: NodeId) -> String {
    Record { source: Source::Disks.name().to_owned(), ..Record::default() }.key(node)
}

/// The key of the problem that a node is running out of disk space.
pub(super) fn space_key(node: NodeId) -> String {
    Record { source: Source::DiskSpace.name().to_owned(), ..Record::default() }.key(node)
}

/// The warnings of an unreachable node are stale.
fn current(state: &ClusterState) -> impl Iterator<Item = (&Node, Record)> {
    let ready =
        state.nodes().values().filter(|it| it.status.state == NodeState::Ready && !it.has_left);
    ready.flat_map(|node| records(node).into_iter().map(move |record| (&**node, record)))
}

fn show(arguments: &str) -> Remedy {
    Remedy::inspect("Show details", arguments)
}

fn repaired_files(problem: Problem, host: &str) -> Problem {
    Problem {
        title: format!("A repair of {host}'s card has displaced files"),
        link: "#/trash".to_owned(),
        remedies: vec![show("trash ls")],
        ..problem
    }
}

/// A backup cannot succeed while its schedule has no target.
fn back_up(state: &ClusterState, node: &Node, name: &str) -> Remedy {
    let volume = state.volumes().local(name, node.id);
    let remedy = volume.and_then(|volume| policy::add_target(state, volume));
    remedy.unwrap_or_else(|| {
        Remedy::on_volume(Action::BackUpVolume, name, &node.description.hostname)
    })
}

/// The owner either mounts a volume at the paths, or declares that their files are not needed.
fn mount_remedies(state: &ClusterState, name: &str, paths: &[String]) -> Vec<Remedy> {
    let Some(service) = state.service_by_name(name) else { return Vec::new() };
    let stack = service.spec.stack().filter(|stack| state.stacks().contains_key(*stack));
    let mut remedies = Vec::from_iter(stack.map(|stack| Remedy::new(Action::EditStack, stack)));
    if !paths.is_empty() {
        let mut disposable = disposable_paths(&service.spec.task.container);
        disposable.extend_from_slice(paths);
        disposable.sort();
        disposable.dedup();
        let label = format!("{DISPOSABLE_LABEL}={}", quoted(&disposable.join(",")));
        let arguments = format!("service update --container-label-add {label} {}", quoted(name));
        remedies.push(Remedy::inspect("Label the files as disposable", &arguments));
    }
    remedies
}

/// Earlier releases publish only text.
fn records(node: &Node) -> Vec<Record> {
    let labels = &node.description.engine_labels;
    let typed = labels.get(CONDITIONS_LABEL).and_then(|label| serde_json::from_str(label).ok());
    let untyped = |text| Record { text, since: node.status.since, ..Record::default() };
    typed.unwrap_or_else(|| Vec::from_iter(labels.get(PROBLEMS_LABEL).cloned().map(untyped)))
}

/// A newer node may report conditions that this release does not know.
fn known_or_source<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<About, D::Error> {
    Ok(About::deserialize(Value::deserialize(deserializer)?).unwrap_or_default())
}

impl Record {
    fn topic(&self) -> Topic {
        Topic::of(Source::from_name(&self.source))
    }

    /// Its kind, and the name of its object.
    fn identity(&self) -> (ProblemKind, &str) {
        match &self.about {
            About::Source => (self.topic().kind, ""),
            About::Volume(name) => (ProblemKind::Volumes, name),
            About::Backup(name) => (ProblemKind::BackupFailed, name),
            About::Unprotected(name) => (ProblemKind::BackupUnprotected, name),
            About::ShrunkBackup(name) => (ProblemKind::BackupShrank, name),
            About::StackBackup(name) => (ProblemKind::StackBackupFailed, name),
            About::StackUpdate(name) => (ProblemKind::StackUpdates, name),
            About::UnmountedData { service, .. } => (ProblemKind::UnmountedData, service),
            About::FillingTarget { location, .. } => (ProblemKind::BackupTargetFilling, location),
            About::Repository { volume, fault, .. } => (fault.kind(), volume),
            About::RepairedFiles => (ProblemKind::RepairedFiles, ""),
            About::TrashedLayer(entry) => (ProblemKind::TrashedData, entry),
            About::Certificate(name) | About::ExpiredCertificate(name) => {
                (ProblemKind::Certificates, name)
            }
            About::Memory(shortage) => (shortage.kind(), &shortage.victim),
            About::Route(route) => (ProblemKind::RouteClosed, &route.host),
        }
    }

    fn key(&self, node: NodeId) -> String {
        let (kind, name) = self.identity();
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        let is_share = matches!(
            self.about,
            About::FillingTarget { is_share: true, .. } | About::Repository { is_share: true, .. }
        );
        match self.topic().scope {
            _ if self.about == About::RepairedFiles => format!("{kind}/{node}/"),
            Scope::Node(_) if !is_share => format!("{kind}/{node}/{name}"),
            Scope::Node(_) | Scope::Cluster { .. } => format!("{kind}/{SHARED}/{name}"),
        }
    }

    /// The part of its problem that does not depend on the condition.
    fn untitled(&self, node: &Node, subject: Subject) -> Problem {
        let topic = self.topic();
        let host = &node.description.hostname;
        Problem {
            key: self.key(node.id),
            severity: topic.severity,
            cause: format!("Node {host} reports{}.", cause_suffix(self.text.trim_end_matches('.'))),
            reporter: match topic.scope {
                Scope::Node(_) => Reporter::Node(node.id),
                Scope::Cluster { .. } => Reporter::Leader,
            },
            ..Problem::new(self.identity().0, subject, self.since)
        }
    }

    fn problem(&self, state: &ClusterState, node: &Node) -> Problem {
        let (topic, host) = (self.topic(), &node.description.hostname);
        let new = |subject| self.untitled(node, subject);
        let (name, named) = (self.identity().1, |kind| Subject::named(kind, self.identity().1));
        let volume = state.volumes().local(name, node.id);
        let volume = new(volume.map_or_else(|| named(SubjectKind::Volume), Subject::volume));
        let stack = |tab| Problem {
            link: format!("#/stacks/{name}/{tab}"),
            ..new(named(SubjectKind::Stack))
        };
        let certificate = new(named(SubjectKind::Certificate));
        let (problem, title, remedy) = match (&self.about, &topic.scope) {
            (About::Source, Scope::Node(action)) => {
                let title = format!("Node {host} {}", topic.title);
                (new(Subject::node(node)), title, Remedy::on_node(*action, node))
            }
            (About::Source, Scope::Cluster { link, command }) => {
                let problem = Problem { link: (*link).to_owned(), ..new(Subject::cluster(state)) };
                (problem, topic.title.to_owned(), show(command))
            }
            (About::Volume(_), _) => {
                (volume, format!("Volume {name} has a fault on {host}"), show("volume ls"))
            }
            (About::Backup(_), _) => {
                (volume, format!("Volume {name} is not backed up"), back_up(state, node, name))
            }
            (About::Unprotected(_), _) => {
                (volume, format!("The backups of {name} are not safe"), show("protection ls"))
            }
            (About::ShrunkBackup(_), _) => {
                (volume, format!("Volume {name} has shrunk sharply"), show("volume backups"))
            }
            (About::StackBackup(_), _) => {
                let remedy = Remedy::new(Action::Inspect, name);
                (stack("backups"), format!("Stack {name} is not backed up"), remedy)
            }
            (About::StackUpdate(_), _) => {
                let remedy = show(&format!("stack updates {}", quoted(name)));
                (stack("updates"), format!("Stack {name} was not updated"), remedy)
            }
            (About::UnmountedData { paths, .. }, _) => {
                let subject = state.service_by_name(name).map(Subject::service);
                let problem = new(subject.unwrap_or_else(|| Subject::node(node)));
                let title = format!("Service {name} keeps data outside its mounts");
                return Problem { title, remedies: mount_remedies(state, name, paths), ..problem };
            }
            (About::FillingTarget { is_share, .. }, _) => {
                return filling::problem(new(Subject::cluster(state)), name, host, *is_share);
            }
            (About::Repository { fault, .. }, _) => return fault.problem(volume, name),
            (About::Memory(shortage), _) => {
                return shortage.problem(state, node, new(Subject::node(node)));
            }
            (About::Route(route), _) => return route.problem(state, new(Subject::cluster(state))),
            (About::RepairedFiles, _) => return repaired_files(new(Subject::node(node)), host),
            (About::TrashedLayer(_), _) => {
                let title = format!("Trash entry {name} has a container's data");
                (new(Subject::node(node)), title, show("trash ls"))
            }
            (About::Certificate(_), _) => {
                (certificate, format!("No new certificate for {name}"), show("ingress cert ls"))
            }
            (About::ExpiredCertificate(_), _) => {
                let problem = Problem { severity: Severity::Critical, ..certificate };
                let title = format!("The certificate for {name} has expired");
                (problem, title, show("ingress cert ls"))
            }
        };
        Problem { title, remedies: vec![remedy], ..problem }
    }

    fn causes(&self, state: &ClusterState, node: &Node) -> Vec<String> {
        let local = |name: &str| state.volumes().local(name, node.id);
        let target = |volume| backup_node(state, volume).map(|id| SubjectKind::Node.key(id));
        match &self.about {
            About::Volume(name) => {
                let lost = local(name).filter(|it| it.replication.is_none());
                Vec::from_iter(lost.map(|it| SubjectKind::Volume.key(it.copy.id)))
            }
            About::Backup(name) => Vec::from_iter(local(name).and_then(target)),
            About::StackBackup(name) => {
                let tasks = state.services_of(name).flat_map(|it| state.tasks_of(it.id));
                let volumes =
                    tasks.flat_map(|it| state.volumes().of_task(it)).filter_map(|it| it.1);
                let causes = volumes.flat_map(|it| {
                    let about = About::Backup(it.copy.name.clone());
                    let own = Self { about, ..Self::default() }.key(it.node);
                    [Some(SubjectKind::Node.key(it.node)), target(it), Some(own)]
                });
                causes.flatten().collect()
            }
            // The built-in broker is the only stack that the system owns.
            About::Source if self.source == Source::Mqtt.name() => {
                let stacks = state.stacks().values().filter(|it| it.owner == StackOwner::System);
                let services = stacks.flat_map(|it| state.services_of(&it.name));
                services.map(|it| SubjectKind::Service.key(it.id)).collect()
            }
            _ => Vec::new(),
        }
    }
}

//! The catalog of all volumes, with its indexes.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Volume, VolumeCopy, VolumeState, VolumeSurvey, VolumeUser, source::DataSource};
use crate::{
    Labels, MountKind, NodeId, Objects, Replication, Service, ServiceId, Slot, Task, TaskSpec,
    Timestamp, Version, VolumeId,
};

/// All volumes of a cluster. A clone shares its contents.
#[derive(Debug, Clone, Default)]
pub struct Volumes {
    objects: Objects<VolumeId, Volume>,
    pub(crate) survey: Arc<VolumeSurvey>,

    pub(crate) surveyed_at: Timestamp,
    /// The last survey that each node answered.
    pub(crate) answers: OrdMap<NodeId, Version>,
    names: OrdMap<String, NameIndex>,
    by_node: OrdSet<(NodeId, VolumeId)>,
    /// The volumes that are new or migrating.
    unsettled: OrdSet<VolumeId>,
    replicated: OrdSet<VolumeId>,
    /// The volumes that stand for a path.
    path_volumes: OrdSet<VolumeId>,
}

/// The volumes of one name.
#[derive(Debug, Clone, Default)]
struct NameIndex {
    copies: OrdSet<(NodeId, VolumeId)>,
    /// By service name.
    bindings: OrdMap<String, OrdMap<Slot, VolumeId>>,
}

#[derive(Serialize, Deserialize)]
struct StoredVolumes {
    survey: Arc<VolumeSurvey>,
    surveyed_at: Timestamp,
    answers: BTreeMap<NodeId, Version>,
    volumes: Vec<Arc<Volume>>,
}

impl Volumes {
    /// Whether the cluster tracks volumes. It starts once all nodes support them and one exists.
    pub fn is_tracked(&self) -> bool {
        self.survey.version != Version(0)
    }

    /// The current survey.
    pub const fn survey(&self) -> &Arc<VolumeSurvey> {
        &self.survey
    }

    /// When the current survey started.
    pub const fn surveyed_at(&self) -> Timestamp {
        self.surveyed_at
    }

    /// Whether a node has answered the current survey.
    pub fn has_answered(&self, node: NodeId) -> bool {
        self.answers.get(&node) == Some(&self.survey.version)
    }

    /// All volumes, by ID.
    pub const fn all(&self) -> &Objects<VolumeId, Volume> {
        &self.objects
    }

    /// A volume by ID.
    pub fn get(&self, id: VolumeId) -> Option<&Volume> {
        self.objects.get(&id).map(Arc::as_ref)
    }

    /// Both versions of each volume that differs from an earlier catalog.
    pub fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a Volume> {
        let sides = before.objects.diff(&self.objects).flat_map(|item| match item {
            DiffItem::Add(_, volume) | DiffItem::Remove(_, volume) => [Some(volume), None],
            DiffItem::Update { old, new } => [Some(old.1), Some(new.1)],
        });
        sides.flatten().map(Arc::as_ref)
    }

    /// The volumes with a name, by node id.
    pub fn named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let copies = self.names.get(name).into_iter().flat_map(|index| &index.copies);
        copies.filter_map(|(_, id)| self.get(*id))
    }

    /// The volumes whose current copy is on a node.
    pub fn on_node(&self, node: NodeId) -> impl Iterator<Item = &Volume> {
        ids_on(&self.by_node, node).filter_map(|id| self.get(id))
    }

    /// The volume that a name resolves to on a node.
    pub fn local(&self, name: &str, node: NodeId) -> Option<&Volume> {
        let on_node = ids_on(&self.names.get(name)?.copies, node).filter_map(|id| self.get(id));
        on_node.max_by_key(|volume| (volume.state == VolumeState::Ready, volume.is_new()))
    }

    /// The volume that a name resolves to for a slot.
    pub fn bound(&self, name: &str, service: &str, slot: Slot) -> Option<&Volume> {
        self.get(*self.names.get(name)?.bindings.get(service)?.get(&slot)?)
    }

    /// How many volumes have a name, and how many slots of a service are bound to them.
    pub fn counts(&self, name: &str, service: &str) -> (usize, usize) {
        let Some(index) = self.names.get(name) else { return (0, 0) };
        (index.copies.len(), index.bindings.get(service).map_or(0, OrdMap::len))
    }

    /// The volumes that are new or migrating.
    pub fn unsettled(&self) -> impl Iterator<Item = &Volume> {
        self.unsettled.iter().filter_map(|id| self.get(*id))
    }

    /// The volumes that are replicated or being converted.
    pub fn replicated(&self) -> impl Iterator<Item = (&Volume, &Replication)> {
        let volumes = self.replicated.iter().filter_map(|id| self.get(*id));
        volumes.filter_map(|volume| Some((volume, volume.replication.as_ref()?)))
    }

    /// The volumes that stand for a path, each after that path.
    pub fn path_volumes(&self) -> impl Iterator<Item = (&str, &Volume)> {
        let volumes = self.path_volumes.iter().filter_map(|id| self.get(*id));
        volumes.filter_map(|volume| Some((volume.path()?, volume)))
    }

    /// The replicated volume that a name resolves to on every node.
    pub fn replicated_named(&self, name: &str) -> Option<&Volume> {
        self.replicated().map(|(it, _)| it).find(|it| it.copy.name == name && !it.is_superseded)
    }

    /// The data that a slot mounts when it runs `spec`.
    pub fn sources<'a>(
        &self,
        service: &Service,
        spec: &'a TaskSpec,
        slot: Slot,
    ) -> Vec<DataSource<'a>> {
        self.sources_of((service.id, &service.spec.name), spec, slot)
    }

    /// The data that a task mounts, each with the volume that it resolves to.
    pub fn of_task<'a>(
        &'a self,
        task: &'a Task,
    ) -> impl Iterator<Item = (DataSource<'a>, Option<&'a Volume>)> {
        let sources = self.sources_of((task.service, &task.service_name), &task.spec, task.slot);
        sources.into_iter().map(|source| {
            let shared = || self.local(&source.name, task.node?).filter(|it| it.copy.is_shared);
            let volume = self.bound(&source.name, &task.service_name, task.slot).or_else(shared);
            (source, volume)
        })
    }

    /// A read-only bind mount counts only if some service writes to an overlapping path.
    fn sources_of<'a>(
        &self,
        service: (ServiceId, &str),
        spec: &'a TaskSpec,
        slot: Slot,
    ) -> Vec<DataSource<'a>> {
        let mounts = spec.container.mounts.iter();
        let sources = mounts.filter_map(|mount| mount.data_source(service, slot));
        sources.filter(|source| self.survey.tracks(source.mount, &source.name)).collect()
    }

    /// Binds a slot to the volume that `source` resolves to on a node, which is new if there is
    /// none. The scheduler calls this on a clone, to see the effect of its earlier placements.
    pub fn bind(
        &mut self,
        source: &DataSource<'_>,
        user: &VolumeUser,
        (node, hostname): (NodeId, &str),
        version: Version,
    ) {
        let bound = self.bound(&source.name, &user.service, user.slot);
        let is_leaving = bound.is_some();
        if let Some(bound) = bound {
            if bound.node == node && bound.state != VolumeState::Missing {
                return;
            }
            self.change(bound.copy.id, version, |left| {
                left.users.remove(user);
                left.is_superseded = left.users.is_empty();
            });
        }
        let local = self.local(&source.name, node);
        let local = local
            .filter(|it| it.state != VolumeState::Missing || !(it.is_superseded || is_leaving));
        let mut volume = local.cloned().unwrap_or_else(|| {
            let (labels, options) = match &source.mount.kind {
                MountKind::Volume { labels, options, .. } => (labels.clone(), options.clone()),
                _ => (Labels::new(), Labels::new()),
            };
            let (id, name) = (VolumeId::derive(node, &source.name, version.0), source.name.clone());
            let copy = VolumeCopy { id, name, labels, ..VolumeCopy::default() };
            let (hostname, state) = (hostname.to_owned(), VolumeState::New { options });
            Volume { copy, node, hostname, state, ..Volume::default() }
        });
        if !volume.copy.is_shared {
            volume.users.insert(user.clone());
            self.put(Volume { version, is_superseded: false, ..volume });
        }
    }

    /// Changes a volume if it exists, and updates its version if anything differs.
    pub(crate) fn change(
        &mut self,
        id: VolumeId,
        version: Version,
        change: impl FnOnce(&mut Volume),
    ) {
        let Some(before) = self.get(id) else { return };
        let mut volume = before.clone();
        change(&mut volume);
        if volume != *before {
            self.put(Volume { version, ..volume });
        }
    }

    /// Inserts or replaces a volume. Its users must not be bound to another of the same name.
    pub(crate) fn put(&mut self, mut volume: Volume) {
        if !volume.is_superseded {
            volume.divergence = None;
        }
        let id = volume.copy.id;
        self.remove(id);
        let index = self.names.entry(volume.copy.name.clone()).or_default();
        index.copies.insert((volume.node, id));
        for user in &volume.users {
            index.bindings.entry(user.service.clone()).or_default().insert(user.slot, id);
        }
        self.by_node.insert((volume.node, id));
        if volume.is_new() || volume.migration.is_some() {
            self.unsettled.insert(id);
        }
        if volume.replication.is_some() {
            self.replicated.insert(id);
        }
        if volume.path().is_some() {
            self.path_volumes.insert(id);
        }
        self.objects.insert(id, Arc::new(volume));
    }

    pub(crate) fn remove(&mut self, id: VolumeId) {
        let Some(volume) = self.objects.get(&id).cloned() else { return };
        self.objects.remove(&id);
        self.by_node.remove(&(volume.node, id));
        self.unsettled.remove(&id);
        self.replicated.remove(&id);
        self.path_volumes.remove(&id);
        let Some(index) = self.names.get_mut(&volume.copy.name) else { return };
        index.copies.remove(&(volume.node, id));
        for user in &volume.users {
            if let Some(slots) = index.bindings.get_mut(&user.service) {
                slots.remove(&user.slot);
            }
        }
        if index.copies.is_empty() {
            self.names.remove(&volume.copy.name);
        }
    }
}

fn ids_on(set: &OrdSet<(NodeId, VolumeId)>, node: NodeId) -> impl Iterator<Item = VolumeId> {
    let [first, last] = [0, u128::MAX].map(|bits| (node, VolumeId::from_random(bits)));
    set.range(first..=last).map(|(_, id)| *id)
}

/// The indexes follow from the contents.
impl PartialEq for Volumes {
    fn eq(&self, other: &Self) -> bool {
        (&self.survey, self.surveyed_at, &self.answers, &self.objects)
            == (&other.survey, other.surveyed_at, &other.answers, &other.objects)
    }
}

impl Serialize for Volumes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = StoredVolumes {
            survey: Arc::clone(&self.survey),
            surveyed_at: self.surveyed_at,
            answers: self.answers.iter().map(|(node, version)| (*node, *version)).collect(),
            volumes: self.objects.values().cloned().collect(),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Volumes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let StoredVolumes { survey, surveyed_at, answers, volumes } =
            StoredVolumes::deserialize(deserializer)?;
        let answers = answers.into_iter().collect();
        let mut catalog = Self { survey, surveyed_at, answers, ..Self::default() };
        volumes.into_iter().for_each(|volume| catalog.put(Arc::unwrap_or_clone(volume)));
        Ok(catalog)
    }
}

//! What protecting a stack would do, and what would still tie it to one node.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    BACKUP_LABEL, BACKUP_TARGET_LABEL, ClusterState, Command, Entry, Labels, MountClass, NodeId,
    PathImport, ProtectionCommand, Role, Service, StackPolicy, Timestamp, Volume, is_within,
    managed_size,
};

use super::{applications, targets::Targets};
use crate::{
    backup::policy::{Policies, permit_format_label},
    data::{self, DataMount},
    scheduler::filter::group_obstacle,
    session_view::SessionView,
    view::{NodeInfo, View},
};

/// A node keeps this much free beside its new images.
const HEADROOM_BYTES: u64 = 512 << 20;

/// The disk usage that the nodes report.
#[derive(Debug, Default)]
pub struct Facts {
    /// The space that a volume or path needs, by node and name. A path that is absent has no entry.
    pub sizes: BTreeMap<(NodeId, String), u64>,
    /// The paths among them that are single files.
    pub files: BTreeSet<(NodeId, String)>,
    /// The sizes that are lower bounds, because the node ran out of time to count.
    pub partial: BTreeSet<(NodeId, String)>,
    /// The free bytes on each node's data disk.
    pub free: BTreeMap<NodeId, u64>,
}

/// The treatment of a volume or bind mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// It gets two copies of this size.
    Replicate(u64),
    /// It has two copies, or is getting them.
    Replicated,
    /// It is only backed up, for this reason.
    BackUp(String),
    /// It stays on its node without a copy or a backup.
    Exclude,
    /// It is not kept.
    Cache,
}

/// One volume or bind mount of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// Its name or path.
    pub name: String,
    /// Its node.
    pub node: NodeId,
    /// The space that its files need.
    pub bytes: u64,
    /// Its treatment.
    pub action: Action,
}

/// The effects of a policy.
#[derive(Debug, Default)]
pub struct Plan {
    /// The policy, completed with its second node.
    pub policy: StackPolicy,
    /// The read-only bind mounts that only one node has.
    pub inputs: BTreeMap<String, PathImport>,
    /// The stack's data, by name.
    pub items: Vec<Item>,
    /// Why the stack is not replicated at all.
    pub unavailable: Option<String>,
    /// The backup schedule and target that will apply.
    pub backup: Option<(String, String)>,
    /// The target that was chosen for the stack. It must be stored with the policy, because the
    /// leader would choose without the sizes.
    pub default_target: Option<String>,
    /// The complete rule of those backups.
    pub rule: Labels,
    /// The obstacles that keep the stack from failing over.
    pub ties: Vec<String>,
    /// A node without space for the copies, and the bytes that it lacks.
    pub shortage: Option<(NodeId, u64)>,
}

/// The volume names and paths for which [`plan`] needs [`Facts`].
pub fn measured_names(state: &ClusterState, stack: &str) -> BTreeSet<String> {
    let volumes = applications(state).remove(stack).unwrap_or_default().into_iter();
    let plain =
        volumes.filter(|volume| volume.replication.is_none()).map(|it| it.copy.name.clone());
    plain
        .chain(data::of(state, stack).iter().filter_map(DataMount::path))
        .filter(|name| state.disk_at(name).is_none_or(|(_, disk)| !disk.is_share()))
        .collect()
}

/// Plans a policy for a stack.
///
/// # Errors
/// If the policy is invalid, or an operation locks the stack.
pub fn plan(
    current: &ClusterState,
    stack: &str,
    policy: StackPolicy,
    facts: &Facts,
) -> Result<Plan, bramble_cluster::Rejection> {
    let (mut state, name) = (current.clone(), stack.to_owned());
    let protect = ProtectionCommand::Protect {
        stack: name,
        policy: Box::new(policy.clone()),
        inputs: [].into(),
    };
    let entry = Entry { at: Timestamp::default(), commands: vec![Command::Protection(protect)] };
    state.apply(&entry).into_iter().try_for_each(|outcome| outcome.map(drop))?;

    let volumes = applications(&state).remove(stack).unwrap_or_default();
    let unavailable = match policy.replicates {
        true => state.why_no_replication(None),
        false => Some("it is turned off".to_owned()),
    };
    let mut plan = Plan { policy, unavailable, ..Plan::default() };
    plan.add_volumes(&state, &volumes, facts);
    plan.add_inputs(&state, stack, facts);
    plan.items.sort_by(|one, other| one.name.cmp(&other.name));
    plan.choose_second(&state, stack, &volumes, facts);
    if let Some(service) = state.services_of(stack).next() {
        let mut labels = match state.scheduled_member(service) {
            Some(member) => member.spec.labels.clone(),
            None => {
                let mut targets = Targets::of(&state).with_space_for(plan.saved_bytes());
                let chosen = targets.assign(stack, &volumes, |_| false);
                plan.default_target =
                    chosen.clone().filter(|_| plan.policy.backup.target.is_none());
                plan.policy.backup.labels(chosen.as_ref())
            }
        };
        Policies::of(&state).complete(service, &mut labels);
        permit_format_label(&state, &mut labels);
        plan.backup =
            labels.get(BACKUP_LABEL).cloned().zip(labels.get(BACKUP_TARGET_LABEL).cloned());
        plan.rule = labels;
    }
    Ok(plan)
}

impl Plan {
    fn saved_bytes(&self) -> u64 {
        let saved = self
            .items
            .iter()
            .filter(|item| item.action != Action::Exclude && !self.inputs.contains_key(&item.name));
        saved.map(|item| item.bytes).sum()
    }

    fn add_volumes(&mut self, state: &ClusterState, volumes: &[&Volume], facts: &Facts) {
        for volume in volumes {
            let (mut name, node) = (volume.copy.name.clone(), volume.node);
            let obstacle =
                || self.unavailable.clone().or_else(|| state.protection_obstacle(volume));
            let mut action = if volume.replication.is_some() {
                Action::Replicated
            } else if self.policy.excluded.contains(&name) {
                Action::Exclude
            } else {
                obstacle().map_or(Action::Replicate(0), Action::BackUp)
            };
            // Backups leave a read-only bind mount out.
            if matches!(action, Action::BackUp(_))
                && data::of_volume(state, volume).all(|data| data.class == MountClass::View)
            {
                action = Action::Exclude;
            }
            if volume.copy.is_path() && matches!(action, Action::Replicate(_)) {
                name = state.import_root(&name);
            }
            let bytes = facts.sizes.get(&(node, name.clone())).copied().unwrap_or_default();
            if let Action::Replicate(size) = &mut action {
                *size = managed_size(bytes);
            }
            self.add(Item { name, node, bytes, action });
        }
        for name in self.policy.caches.clone() {
            let node = state.volumes().named(&name).next().map(|it| it.node).unwrap_or_default();
            self.add(Item { name, node, bytes: 0, action: Action::Cache });
        }
    }

    /// The cluster does not track read-only bind mounts, but a task cannot start without them.
    fn add_inputs(&mut self, state: &ClusterState, stack: &str, facts: &Facts) {
        for service in state.services_of(stack) {
            let mounts = data::of_service(state, service);
            let Some(node) = node_of(state, service) else {
                let name = &service.spec.name;
                let has_data = mounts
                    .iter()
                    .any(|data| data.class == MountClass::Data || data.path().is_some());
                if has_data && !service.is_stopped && state.tasks_of(service.id).next().is_some() {
                    self.ties.push(format!(
                        "{name} has not been placed, so its data is unknown: see `bramble why {name}`"
                    ));
                }
                continue;
            };
            let mut seen = BTreeSet::new();
            let paths = mounts.iter().filter_map(DataMount::path);
            for path in paths.filter(|path| seen.insert(path.clone())) {
                let is_left_out = self.policy.leaves_out(&path);
                let name = if is_left_out { path } else { state.import_root(&path) };
                let key = (node, name.clone());
                let is_shared =
                    state.volumes().local(&name, node).is_some_and(|it| it.copy.is_shared);
                let is_everywhere =
                    facts.free.keys().all(|node| facts.sizes.contains_key(&(*node, name.clone())));
                let is_covered = self
                    .items
                    .iter()
                    .any(|item| is_within(&name, &item.name) || is_within(&item.name, &name));
                let Some(&bytes) =
                    facts.sizes.get(&key).filter(|_| !is_shared && !is_everywhere && !is_covered)
                else {
                    continue;
                };
                let obstacle =
                    self.unavailable.clone().or_else(|| state.import_obstacle(&name, node));
                if is_left_out {
                    self.add(Item { name, node, bytes, action: Action::Exclude });
                } else if let Some(reason) = obstacle {
                    self.ties.push(format!("only {} has {name}: {reason}", state.hostname(node)));
                } else {
                    let import = PathImport {
                        node,
                        is_file: facts.files.contains(&key),
                        error: String::new(),
                    };
                    self.inputs.insert(name.clone(), import);
                    self.add(Item {
                        name,
                        node,
                        bytes,
                        action: Action::Replicate(managed_size(bytes)),
                    });
                }
            }
        }
    }

    fn add(&mut self, item: Item) {
        if self.items.iter().any(|known| (&known.name, known.node) == (&item.name, item.node)) {
            return;
        }
        match &item.action {
            _ if self.unavailable.is_some() => {}
            Action::BackUp(reason) => {
                self.ties.push(format!("{} stays on its node: {reason}", item.name))
            }
            Action::Exclude => self.ties.push(format!(
                "{} is excluded and stays on its node: put it on a network share",
                item.name
            )),
            Action::Replicate(_) | Action::Replicated | Action::Cache => {}
        }
        self.items.push(item);
    }

    /// Chooses the node for the second copies, and checks that the services could start there.
    fn choose_second(
        &mut self,
        state: &ClusterState,
        stack: &str,
        volumes: &[&Volume],
        facts: &Facts,
    ) {
        let is_replicated =
            |item: &&Item| matches!(item.action, Action::Replicate(_) | Action::Replicated);
        let primaries =
            BTreeSet::from_iter(self.items.iter().filter(is_replicated).map(|item| item.node));
        if primaries.is_empty() {
            return;
        }
        let sessions = SessionView::default();
        let view = View::new(state, &sessions, &BTreeMap::new(), Timestamp::default());
        let all = state.services_of(stack).map(|service| &**service);
        let services = Vec::from_iter(all.filter(|service| service.spec.task.writes_data()));
        // Each node may need a copy of everything.
        let size = |item: &Item| if let Action::Replicate(size) = item.action { size } else { 0 };
        let needed: u64 = self.items.iter().map(size).sum();
        let lacks = |node: NodeId| {
            let free = facts.free.get(&node).map_or(0, |free| free - HEADROOM_BYTES.min(free / 10));
            needed.saturating_sub(free)
        };
        let capable = view
            .nodes
            .iter()
            .filter(|node| node.accepts_tasks() && node.node.replication_obstacle().is_none());
        let rank = |node: &&NodeInfo<'_>| {
            let has_copy = volumes
                .iter()
                .any(|it| it.node != node.id && it.nodes().any(|holder| holder == node.id));
            let is_unfit = group_obstacle(node, &services).is_some();
            (primaries.contains(&node.id), !has_copy, lacks(node.id), is_unfit, node.tasks, node.id)
        };
        let second = capable.filter(|node| primaries != [node.id].into()).min_by_key(rank);
        let Some(second) = second else {
            return self.ties.push("no other active node can hold a copy".to_owned());
        };
        self.policy.second = Some(second.id);
        let holders = primaries.into_iter().chain([second.id]);
        self.shortage = holders.map(|node| (node, lacks(node))).find(|(_, bytes)| *bytes > 0);
        let obstacle = group_obstacle(second, &services);
        self.ties
            .extend(obstacle.map(|reason| format!("{} cannot take over: {reason}", second.name())));
        if state
            .nodes()
            .values()
            .filter(|node| node.role == Role::Manager && !node.has_left)
            .count()
            < 3
        {
            self.ties.push(
                "the cluster needs a third vote: add a node, or run `bramble witness`".to_owned(),
            );
        }
    }
}

/// The node of a service's newest task.
fn node_of(state: &ClusterState, service: &Service) -> Option<NodeId> {
    let placed = state.tasks_of(service.id).filter(|task| task.node.is_some());
    placed.max_by_key(|task| task.created)?.node
}

//! The preview of a retirement: what moves, and what cannot.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, ConstraintOperator, Node, NodeId, NodeState, Role, Volume, VolumeId,
};

use super::{Retirement, holdings, stranded};
use crate::{
    backup::{
        protection::{is_beside, target_of},
        targets,
    },
    data::loss::Files,
};

/// What the cluster state does not record about a node.
#[derive(Debug, Default)]
pub struct Facts {
    /// The names of its standalone containers.
    pub containers: Vec<String>,
    /// The volumes that those use.
    pub busy_volumes: BTreeSet<String>,
    /// The locations with backups on its own disk.
    pub backups: BTreeSet<String>,
    /// Its volumes that hold only backups.
    pub stores: BTreeSet<String>,
    /// The entries of the trash that have files on it.
    pub trash: Vec<Trashed>,
    /// See [`checkpoints`](super::checkpoints).
    pub checkpoints: BTreeMap<String, String>,
    /// Where the nodes have files outside tracked volumes.
    pub files: Files,
    /// When the backup of each volume that can be restored was made.
    pub restorable: BTreeMap<VolumeId, String>,
    /// Why a restore does not default to a volume's newest backup.
    pub refusals: BTreeMap<VolumeId, String>,
}

/// An entry of the trash.
#[derive(Debug)]
pub struct Trashed {
    /// Its ID.
    pub id: String,
    /// Whether it has data from outside the mounts of a container.
    pub is_layer: bool,
}

/// A retirement that has not started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The record that starts it, and abandons all obstacles.
    pub retirement: Retirement,
    /// What it does, in order.
    pub steps: Vec<String>,
    /// What stays on the node.
    pub obstacles: Vec<Obstacle>,
}

/// Something that cannot move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Its kind and name, such as `volume shop_db`.
    pub item: String,
    /// Why it cannot move, and what to do.
    pub reason: String,
}

/// Plans the retirement of `node`. Without `named`, the least busy node takes over.
///
/// # Errors
/// If no node can take over.
pub fn plan(
    state: &ClusterState,
    node: &Node,
    named: Option<&Node>,
    facts: &Facts,
) -> Result<Plan, String> {
    let successor = choose_successor(state, node, named)?;
    let is_dead = node.has_left || node.status.state == NodeState::Down;
    let retirement = Retirement {
        successor: successor.id,
        is_named: named.is_some(),
        is_dead,
        containers: facts.containers.iter().cloned().collect(),
        trash: facts.trash.iter().map(|entry| entry.id.clone()).collect(),
        checkpoints: facts.checkpoints.keys().cloned().collect(),
        backups: facts.backups.clone(),
        stores: facts.stores.clone(),
        availability: node.spec.availability,
        role: node.spec.role,
        names: used_names(state, node, successor)?,
        labels: named.map(|successor| missing_labels(node, successor)).unwrap_or_default(),
        ..Retirement::default()
    };
    let heir = retirement.heir(node, successor);
    let mut plan = Plan { retirement, ..Plan::default() };
    let host = &heir.description.hostname;
    for name in &plan.retirement.names {
        plan.steps.push(format!(
            "Let {host} answer to the name {name} in constraints and backup targets"
        ));
    }
    for key in &plan.retirement.labels {
        plan.steps.push(format!("Copy the label {key} to {host}"));
    }
    for volume in holdings::volumes(state, node.id) {
        match is_dead {
            true => plan.add_lost(state, volume, facts),
            false => plan.add_move(state, volume, &heir, facts),
        }
    }
    for volume in holdings::second_copies(state, node.id) {
        plan.add_second_copy(state, volume, node, volume.node);
    }
    let recorded = is_dead.then(|| Files::recorded(state));
    let files = recorded.as_ref().unwrap_or(&facts.files);
    for (item, reason) in stranded::items(state, node, &heir, files) {
        plan.retirement.abandons_layers |= item.starts_with(stranded::LAYER);
        if plan.obstacles.iter().all(|obstacle| obstacle.item != item) {
            plan.obstacles.push(Obstacle { item, reason });
        }
    }
    plan.steps.extend(stranded::exposed_backups(state, node, &heir).filter(|_| !is_dead));
    plan.add_rest(state, node, host, facts);
    Ok(plan)
}

impl Plan {
    fn add_move(&mut self, state: &ClusterState, volume: &Volume, heir: &Node, facts: &Facts) {
        let name = &volume.copy.name;
        if facts.busy_volumes.contains(name) {
            return self
                .abandon(volume, "a standalone container uses it: remove that first".to_owned());
        }
        match holdings::destination(state, volume, &self.retirement, heir) {
            Ok(Some(to)) => {
                let receiver = if to == heir.id { Some(heir) } else { state.member(to) };
                let is_unsafe = receiver
                    .zip(target_of(state, volume))
                    .is_some_and(|(receiver, target)| is_beside(state, receiver, &target));
                let caution = match is_unsafe {
                    true => ", which also stores its backups: choose another target for them",
                    false => "",
                };
                self.steps.push(format!("Move volume {name} to {}{caution}", state.hostname(to)));
                if let Some(node) = state.node(volume.node).filter(|_| volume.replication.is_some())
                {
                    self.add_second_copy(state, volume, node, to);
                }
            }
            Ok(None) => {}
            Err(reason) if volume.users.is_empty() => self.abandon(volume, reason),
            Err(reason) => {
                let backup = match facts.restorable.get(&volume.copy.id) {
                    Some(time) => format!("its newest backup is from {time}"),
                    None => "no backup of it can be chosen".to_owned(),
                };
                self.abandon(volume, format!("{reason} ({backup})"));
            }
        }
    }

    fn add_lost(&mut self, state: &ClusterState, volume: &Volume, facts: &Facts) {
        let name = &volume.copy.name;
        if volume.is_superseded {
            self.retirement.abandoned.insert(name.clone());
        } else if let Some(second) = state.failover_node(volume) {
            let host = state.hostname(second);
            self.steps.push(format!("Continue with the copy of volume {name} on {host}"));
        } else if let Some(time) = facts.restorable.get(&volume.copy.id) {
            self.retirement.needs_restore = true;
            self.steps.push(format!(
                "Restore volume {name} from its backup of {time}, which loses all later changes"
            ));
        } else if let Some(refusal) = facts.refusals.get(&volume.copy.id) {
            let reason = format!("restore it first, from a backup that you choose: {refusal}");
            self.abandon(volume, reason);
        } else if holdings::is_backup_store(state, volume) {
            self.retirement.abandoned.insert(name.clone());
            self.retirement.stores.insert(name.clone());
            self.steps.push(format!("Give up the backups in volume {name}, which are unreachable"));
        } else {
            self.abandon(volume, format!("no backup of it can be chosen: {}", volume.remedy()));
        }
    }

    fn add_second_copy(
        &mut self,
        state: &ClusterState,
        volume: &Volume,
        node: &Node,
        primary: NodeId,
    ) {
        let name = &volume.copy.name;
        if volume.replication.as_ref().is_some_and(|replication| replication.mismatch().is_some()) {
            let reason = format!("its copies differ: run `bramble volume repair {name}`");
            return self.abandon(volume, reason);
        }
        self.steps.push(match holdings::can_rebuild(state, volume, node.id, primary) {
            true => format!("Build the second copy of volume {name} on another node"),
            false => format!(
                "Continue with one copy of volume {name}, because no other node can hold a second"
            ),
        });
    }

    fn add_rest(&mut self, state: &ClusterState, node: &Node, successor: &str, facts: &Facts) {
        let host = &node.description.hostname;
        let mut stay =
            |item: String, reason: String| self.obstacles.push(Obstacle { item, reason });
        for name in &facts.containers {
            stay(
                format!("container {name}"),
                "it is standalone: create it again on another node".to_owned(),
            );
        }
        for Trashed { id, .. } in &facts.trash {
            let reason = format!(
                "download the files that you need from it, and delete it under Storage > Trash or \
                 with `bramble trash rm {id}`"
            );
            stay(format!("trash entry {id}"), reason);
        }
        for stack in facts.checkpoints.values() {
            let reason = format!(
                "`bramble stack rollback {stack} --with-data` needs it, until the time that \
                 `bramble stack checkpoint {stack}` shows"
            );
            stay(format!("checkpoint of stack {stack}"), reason);
        }
        for name in holdings::disks(state, node) {
            let reason =
                format!("connect it to {successor}, and adopt it there under the same name");
            stay(format!("disk {name}"), reason);
        }
        if self.retirement.is_dead {
            self.steps.extend(stranded::unreachable(state, node));
        } else {
            self.steps.push(format!("Move the remaining tasks off {host}"));
        }
        if node.role == Role::Manager {
            self.steps.push(format!("Hand the vote of {host} over"));
        }
        let images = holdings::images(state, node.id);
        if self.retirement.is_dead {
            for name in images.iter().filter_map(|image| image.names.first()) {
                self.steps.push(format!(
                    "Continue without image {name}, which only {host} has: load or build it again \
                     unless its registry has it"
                ));
            }
        } else if !images.is_empty() {
            let count = images.len();
            self.steps
                .push(format!("Copy the images that only {host} has to {successor}: {count}"));
        }
        for location in &facts.backups {
            self.steps.push(format!("Keep the backups in {location} on {successor}"));
        }
        self.steps.extend(stranded::ports(state, node));
        self.steps.extend(stranded::vpn_rule(state, node));
        let caution = match self.retirement.is_dead {
            true => ": switch it off, because it runs its tasks for as long as it is disconnected",
            false => "",
        };
        self.steps.push(format!("Remove {host} from the cluster{caution}"));
    }

    fn abandon(&mut self, volume: &Volume, reason: String) {
        let name = &volume.copy.name;
        let kind = if volume.copy.is_path() { "bind mount" } else { "volume" };
        self.retirement.abandoned.insert(name.clone());
        self.obstacles.push(Obstacle { item: format!("{kind} {name}"), reason });
    }
}

fn choose_successor<'a>(
    state: &'a ClusterState,
    node: &Node,
    named: Option<&Node>,
) -> Result<&'a Node, String> {
    let host = &node.description.hostname;
    if node.description.is_witness {
        return Err(format!("{host} is a witness and holds no data: use `bramble node rm`"));
    }
    let retirements = state.nodes().values().filter_map(|other| Retirement::of(other));
    if retirements.map(|retirement| retirement.successor).any(|successor| successor == node.id) {
        return Err(format!("{host} is taking over from another node: wait for that retirement"));
    }
    let others = holdings::active_nodes(state).filter(|other| other.id != node.id);
    let candidates = others.filter(|other| named.is_none_or(|named| named.id == other.id));
    let best = candidates.min_by_key(|other| {
        (other.is_full(), state.volumes().on_node(other.id).count(), state.running_on(other.id))
    });
    best.ok_or_else(|| match named {
        Some(named) => format!(
            "{} cannot take over: choose another node that is ready and active",
            named.description.hostname
        ),
        None => format!("no other node is ready and active: add the successor of {host} first"),
    })
}

/// The node's names that a constraint selects or a backup target names.
fn used_names(
    state: &ClusterState,
    node: &Node,
    successor: &Node,
) -> Result<BTreeSet<String>, String> {
    let policies = state.protection().into_iter().flat_map(|protection| {
        protection.stacks.values().map(|policy| &policy.backup).chain(&protection.default)
    });
    let locations =
        targets(state).into_iter().chain(policies.filter_map(|policy| policy.target.clone()));
    let mut used =
        Vec::from_iter(locations.filter_map(|target| Some(target.split_once('/')?.0.to_owned())));
    let mut excluded = BTreeMap::new();
    for service in state.services().values() {
        let constraints = service.spec.task.placement.constraints.iter();
        for constraint in constraints.filter(|constraint| constraint.attribute == "node.hostname") {
            if constraint.operator == ConstraintOperator::Equal {
                used.push(constraint.value.clone());
            } else {
                excluded.insert(constraint.value.to_ascii_lowercase(), &service.spec.name);
            }
        }
    }
    let is_used = |name: &&str| used.iter().any(|other| other.eq_ignore_ascii_case(name));
    let names = node.names().filter(is_used).filter(|name| !successor.has_name(name));
    let checked = names.map(|name| match excluded.get(&name.to_ascii_lowercase()) {
        Some(service) => Err(format!(
            "{} must take over the name {name}, which service {service} excludes: remove that \
             constraint first",
            successor.description.hostname
        )),
        None => Ok(name.to_owned()),
    });
    checked.collect()
}

/// The administrator's labels that only the node has.
fn missing_labels(node: &Node, successor: &Node) -> BTreeSet<String> {
    let own = node.spec.labels.keys().filter(|key| !key.starts_with("bramble."));
    own.filter(|key| !successor.spec.labels.contains_key(*key)).cloned().collect()
}

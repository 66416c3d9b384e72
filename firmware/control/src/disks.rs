//! Adopts disks and adds shares. [`list`], [`add`] and [`remove`] run on the leader.

mod share;

use std::time::Duration;

use bramble_api_types::{
    disk::{AddRequest, DiskList, DiskStatus, MountState, MountStatus, MoveDataRequest, NodeDisks},
    partial::{Partial, describe_unanswered},
};
use bramble_cluster::{
    BackupTarget, ClusterState, Command, DiskCommand, DiskSpec, Feature, NodeId, NodeState,
    is_within,
};
use bramble_planner::disks::unconfirmed_node;
use bramble_storage::disks::{BOOT_DISK, DiskError};
use futures_util::{FutureExt, future::join_all};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    Control, ControlError,
    operating_system::Power,
    peer::{self, Call},
};

const NODE_ROUTE: &str = "/bramble/node-disks";
/// Long enough for a disk to spin up.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long [`add`] waits for the mounts. The check of a large disk takes longer.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// From best to worst.
const STATES: [MountState; 5] = [
    MountState::Mounted,
    MountState::Mounting,
    MountState::Checking,
    MountState::Missing,
    MountState::Failed,
];

/// The body of `POST /bramble/node-disks/test`, which the leader sends.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Trial {
    name: String,
    /// A [`DiskSpec`] in the wire format.
    disk: Vec<u8>,
    force: bool,
}

/// Lists the disks and shares, and the devices of all nodes.
pub async fn list(control: &Control) -> DiskList {
    let Partial { value: nodes, unanswered } = of_responding_nodes(control).await;
    let state = control.cluster.state();
    let disks = state
        .disks()
        .iter()
        .map(|(name, disk)| describe(&state, name, disk, &nodes, &unanswered))
        .collect();
    DiskList { disks, nodes: nodes.into_iter().map(|(_, node)| node).collect(), unanswered }
}

/// This node's devices and mounts.
pub async fn local(control: &Control) -> Result<NodeDisks, ControlError> {
    let (mut found, disks) =
        (control.disks.list().await?, control.engine.supervisor().layout().known_disks());
    for (mount, disk) in
        found.mounts.iter_mut().filter_map(|it| disks.get(&it.name).map(|disk| (it, disk)))
    {
        let mut users = control.engine.list();
        users.retain(|user| user.mounts.iter().any(|it| is_within(&it.source, &disk.path)));
        mount.containers = users.iter().map(|user| user.name.clone()).collect();
    }
    Ok(found)
}

/// Tests a disk or share on every ready node, stores it, and briefly waits for its mounts.
pub async fn add(control: &Control, request: AddRequest) -> Result<(), ControlError> {
    let (state, name) = (control.cluster.state(), request.name.clone());
    state.require(Feature::Disks)?;
    let mut disk = match (request.address.is_empty(), request.device.is_empty()) {
        (false, true) => share::spec(&request)?,
        (true, false) => adopted(control, &request).await?,
        _ => {
            return Err(ControlError::BadRequest(
                "expected either a device or an address".to_owned(),
            ));
        }
    };
    disk.path = match (request.path.as_str(), state.disks().get(&name)) {
        ("", Some(old)) => old.path.clone(),
        ("", None) => format!("/mnt/{name}"),
        (path, _) => path.strip_suffix('/').unwrap_or(path).to_owned(),
    };
    state.check_disk(&name, &disk, true)?;
    state.check_disk(&name, &disk, request.force).map_err(|it| ControlError::NeedsForce {
        status: StatusCode::BAD_REQUEST,
        message: it.to_string(),
    })?;
    let encoded = bramble_cluster::format::encode(&disk);
    let trial = Trial { name: name.clone(), disk: encoded, force: request.force };
    let call = Call::post(format!("{NODE_ROUTE}/test"), &trial);
    let attempt = async |node| {
        let result = match node == control.cluster.node {
            true => test(control, &trial).await,
            false => peer::call(control, node, &call).await,
        };
        result.map_err(|error| {
            let message = format!("{}: {error}; nothing was changed", state.hostname(node));
            match error {
                ControlError::NeedsForce { status, .. } => {
                    ControlError::NeedsForce { status, message }
                }
                _ => ControlError::Conflict(message),
            }
        })
    };
    let ready = peer::others(control).into_iter().chain([control.cluster.node]);
    let results = join_all(ready.map(attempt)).await;
    results.into_iter().collect::<Result<(), _>>()?;
    let set = DiskCommand::Set { name: name.clone(), disk: Box::new(disk), force: request.force };
    control.cluster.change(Command::Disk(set)).await?;
    let mut states = control.cluster.states.clone();
    drop(timeout(MOUNT_TIMEOUT, states.wait_for(|state| is_mounted(state, &name))).await);
    Ok(())
}

/// This node's part of [`add`].
pub async fn test(control: &Control, trial: &Trial) -> Result<(), ControlError> {
    let disk: DiskSpec = bramble_cluster::format::decode_strict(&trial.disk)
        .map_err(|error| ControlError::BadRequest(error.to_string()))?;
    disk.validate(&trial.name)?;
    control.disks.test(trial.name.clone(), disk, trial.force).await.map_err(|error| match error {
        DiskError::Refused(message) => {
            ControlError::NeedsForce { status: StatusCode::CONFLICT, message }
        }
        error => error.into(),
    })
}

/// Forgets a disk or share. Its files stay on it.
pub async fn remove(control: &Control, name: String) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let Some(disk) = state.disks().get(&name) else {
        return Err(ControlError::NotFound { kind: "disk", name });
    };
    let refuse = |reason: String| Err(ControlError::Conflict(format!("{name} {reason}")));
    let is_on_it = |target: &String| match BackupTarget::parse(target) {
        Some(BackupTarget::Directory(path)) => is_within(&path, &disk.path),
        Some(BackupTarget::Volume { name: volume, .. }) => volume == name,
        None => false,
    };
    let mut targets = bramble_planner::backup::targets(&state);
    targets.retain(|target| !bramble_planner::protection::targets::is_automatic(&state, target));
    if let Some(target) = targets.into_iter().find(is_on_it) {
        return refuse(format!("receives scheduled backups: change the target {target} first"));
    }
    let nodes = of_responding_nodes(control).await.value;
    let responded = Vec::from_iter(nodes.iter().map(|(id, _)| *id));
    if let Some(id) = unconfirmed_node(&state, disk, &responded) {
        return refuse(format!(
            "may be in use on {}, which did not respond: try again, or run `docker node rm --force {id}` first if that node will not return",
            state.hostname(id)
        ));
    }
    for (_, NodeDisks { node, mounts, data, .. }) in nodes {
        if data.is_some_and(|data| data.uuid == disk.source) {
            return refuse(format!(
                "holds the data of {node}: run `bramble disk move-data {node} --to-boot-disk` first"
            ));
        }
        if let Some(user) =
            mounts.iter().find(|it| it.name == name).and_then(|it| it.containers.first())
        {
            return refuse(format!("is mounted by container {user} on {node}: remove that first"));
        }
    }
    control.cluster.change(Command::Disk(DiskCommand::Remove(name))).await.map(drop)
}

/// Reboots this node, which moves its data while it starts.
pub async fn move_data(control: &Control, request: MoveDataRequest) -> Result<(), ControlError> {
    let map = control.node.network_map();
    let own =
        map.volumes.values().filter(|it| it.node == control.cluster.node && it.copy.is_path());
    let hostname = control.node.facts().description.hostname;
    let binds = own.map(|it| bramble_cluster::path_on_node(&it.copy.name, it.node, &hostname));
    control.disks.request_move(request, binds.collect()).await?;
    Ok(control.system.shut_down(Power::Reboot)?)
}

async fn adopted(control: &Control, request: &AddRequest) -> Result<DiskSpec, ControlError> {
    let refuse = |message: String| Err(ControlError::BadRequest(message));
    if [&request.username, &request.password, &request.options].iter().any(|it| !it.is_empty()) {
        return refuse("credentials and options are only for shares".to_owned());
    }
    let node = peer::find_node(control, &request.node)?;
    let NodeDisks { node: host, devices, .. } = of_node(control, node).await?;
    let reference = request.device.trim_start_matches("/dev/");
    let uuid = reference.trim_start_matches("UUID=").replace('-', "").to_lowercase();
    let is_selected = |name: &str, parent: &str, own: &str| {
        name == reference || parent == reference || own == uuid
    };
    let mut found =
        Vec::from_iter(devices.iter().filter(|it| is_selected(&it.name, &it.parent, &it.uuid)));
    if found.is_empty() || uuid.is_empty() {
        return refuse(format!("{host} has no disk {reference}: see `bramble disk ls`"));
    }
    if found.iter().any(|device| device.usage == BOOT_DISK) {
        return refuse(format!("{reference} is the boot disk of {host}"));
    }
    found.retain(|device| !device.uuid.is_empty());
    match found[..] {
        [] => refuse(format!(
            "{reference} has no file system that Bramble knows: `bramble disk erase` creates one, and \
             deletes whatever is there"
        )),
        [device] => Ok(DiskSpec {
            file_system: device.file_system.clone(),
            source: device.uuid.clone(),
            node: Some((node, host)),
            is_read_only: request.read_only || device.file_system == "ntfs",
            ..DiskSpec::default()
        }),
        _ => {
            let names = Vec::from_iter(found.iter().map(|device| device.name.as_str()));
            refuse(format!(
                "{reference} has several file systems: name one of {}",
                names.join(", ")
            ))
        }
    }
}

async fn of_responding_nodes(control: &Control) -> Partial<Vec<(NodeId, NodeDisks)>> {
    let own = local(control).boxed();
    let answers = peer::ask_all(control, &Call::get(NODE_ROUTE), own, LIST_TIMEOUT).await;
    let unanswered = peer::unanswered(&answers);
    let found = answers.into_iter().filter_map(|answer| Some((answer.node, answer.result.ok()?)));
    let mut nodes = Vec::from_iter(found);
    nodes.sort_by(|(_, one), (_, other)| one.node.cmp(&other.node));
    Partial { value: nodes, unanswered }
}

async fn of_node(control: &Control, node: NodeId) -> Result<NodeDisks, ControlError> {
    let query = async {
        match node == control.cluster.node {
            true => local(control).await,
            false => peer::call(control, node, &Call::get(NODE_ROUTE)).await,
        }
    };
    timeout(LIST_TIMEOUT, query).await.map_err(|_| peer::unavailable(control, node))?
}

fn is_mounted(state: &ClusterState, name: &str) -> bool {
    let Some(disk) = state.disks().get(name) else { return false };
    let ready = state.task_nodes().filter(|node| node.status.state == NodeState::Ready);
    let mut own = ready.filter(|node| disk.belongs_on(node.id, &node.description.hostname));
    own.all(|node| node.has_mounted(name, disk))
}

fn describe(
    state: &ClusterState,
    name: &str,
    disk: &DiskSpec,
    nodes: &[(NodeId, NodeDisks)],
    unanswered: &[String],
) -> DiskStatus {
    let mounts = nodes.iter().filter(|(id, it)| disk.belongs_on(*id, &it.node)).map(|(_, node)| {
        let unknown = || MountStatus { state: MountState::Mounting, ..MountStatus::default() };
        (&node.node, node.mounts.iter().find(|it| it.name == name).cloned().unwrap_or_else(unknown))
    });
    let containers = mounts.clone().flat_map(|(_, mount)| mount.containers).collect();
    let worst = mounts.max_by_key(|(_, it)| STATES.iter().position(|state| *state == it.state));
    let owner = disk.node.as_ref().map(|(_, host)| host);
    let (host, mount) = worst.map_or_else(
        || (owner, MountStatus { state: MountState::Unreachable, ..MountStatus::default() }),
        |(host, mount)| (Some(host), mount),
    );
    let mut messages = Vec::new();
    if let Some(host) = host.filter(|_| !mount.message.is_empty()) {
        messages.push(format!("{host}: {}", mount.message));
    }
    if owner.is_none()
        && let Some(clause) = describe_unanswered(unanswered)
    {
        messages.push(format!("{clause} and may not have mounted it"));
    }
    DiskStatus {
        name: name.to_owned(),
        path: disk.path.clone(),
        file_system: disk.file_system.clone(),
        source: disk.source.clone(),
        node: owner.and(host).cloned().unwrap_or_default(),
        read_only: disk.is_read_only,
        state: mount.state,
        message: messages.join("; "),
        size: mount.size,
        free: mount.free,
        containers,
        services: state.users_of_disk(name).map(|service| service.spec.name.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_names_the_nodes_on_which_its_state_is_unknown() {
        let id = NodeId::from_random(1);
        let mount = MountStatus {
            name: "films".to_owned(),
            state: MountState::Mounted,
            ..MountStatus::default()
        };
        let node =
            NodeDisks { node: "hall".to_owned(), mounts: vec![mount], ..NodeDisks::default() };
        let nodes = [(id, node)];
        let state = ClusterState::default();
        let unanswered = ["attic".to_owned()];
        let share = describe(&state, "films", &DiskSpec::default(), &nodes, &unanswered);
        assert_eq!(share.state, MountState::Mounted);
        assert_eq!(share.message, "node attic did not answer and may not have mounted it");
        let disk = DiskSpec { node: Some((id, "hall".to_owned())), ..DiskSpec::default() };
        assert_eq!(describe(&state, "films", &disk, &nodes, &unanswered).message, "");
    }
}

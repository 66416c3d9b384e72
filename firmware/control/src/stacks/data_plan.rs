//! The part of a plan that concerns data: mounts that start empty, and volumes that are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    BackupName, ClusterState, DIRECTORY_LABEL, MountedData, ServiceId, ServiceMode, ServiceSpec,
    Slot, StackDeployment, Volume,
};
use bramble_planner::{
    backup::rollbacks::Rollbacks,
    data::loss::Unmounted,
    volumes::changes::{MountChange, Origin, data_of, mount_changes},
};
use tokio::time::sleep;

use crate::{
    Control, ControlError,
    backups::stored,
    protection::untracked::{self, Freshness},
    trash::uninstalled::uninstalled_volumes,
    volume_survey::{Query, Survey},
};

/// Every new volume causes a search for earlier data, so a silent node or a sleeping disk is skipped.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(500);

/// How long an update waits for the reports of writable layers. The rest of its plan must also fit
/// in the time that a forwarding node gives the leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// No request is repeated after this time, so that the last one has time to finish.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Names the data outside the mounts of the containers that a deployment replaces.
pub(super) async fn unmounted(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Vec<String> {
    let replaced = successors(state, deployment, true);
    if replaced.is_empty() {
        return Vec::new();
    }
    let files = untracked::survey(control, BTreeSet::new(), Freshness::Current).await;
    let Unmounted { found, pending, unchecked } = files.unmounted(state, &replaced);
    found.into_iter().chain(pending).chain(unchecked).collect()
}

/// [`unmounted`] for an update. A node that is restarting fails at once, so it is asked again.
pub(super) async fn await_unmounted(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
    is_rolling: bool,
) -> Unmounted {
    let replaced = successors(state, deployment, is_rolling);
    if replaced.is_empty() {
        return Unmounted::default();
    }
    let started_at = Instant::now();
    loop {
        let limit = REPORT_TIMEOUT.saturating_sub(started_at.elapsed());
        let files =
            untracked::survey_within(control, BTreeSet::new(), Freshness::Current, limit).await;
        // A node may have been marked as down in the meantime.
        let result = files.unmounted(&control.cluster.state(), &replaced);
        if result.pending.is_empty() || started_at.elapsed() >= RETRY_PERIOD {
            return result;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// The next definition of each service whose containers a deployment replaces. Unless it
/// `is_rolling`, unchanged services restart too.
fn successors<'a>(
    state: &'a ClusterState,
    deployment: &'a StackDeployment,
    is_rolling: bool,
) -> BTreeMap<ServiceId, &'a ServiceSpec> {
    let mut replaced = BTreeMap::new();
    for service in state.services_of(&deployment.name) {
        let deployed = deployment.services.iter().find(|(id, _)| *id == service.id);
        let new = deployed.map_or(&service.spec, |(_, spec)| spec);
        let ends = !is_rolling
            || service.spec.task != new.task
            || deployment.removed_services.contains(&service.id);
        if ends && !new.mode.is_job() {
            replaced.insert(service.id, new);
        }
    }
    replaced
}

/// Names each mount that loses its data, with the command that carries the data over, and
/// each that switches to a volume with other files.
pub(super) async fn warnings(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
    is_rollback: bool,
) -> Vec<String> {
    let changes = mount_changes(state, deployment);
    if changes.is_empty() {
        return Vec::new();
    }
    let names = changes.iter().filter_map(|change| Some(&change.new.as_ref()?.name));
    let paths = names.filter(|name| name.starts_with('/')).map(Into::into).collect();
    let survey = Survey::take(control, &Query { paths, ..Query::default() }).await;
    let inventory = Inventory { state, survey, is_rollback };
    changes.iter().filter_map(|change| inventory.describe(change)).collect()
}

/// Names each removed volume that the deployment creates again although the trash or a backup has
/// its data.
pub(super) async fn restorable(
    control: &Arc<Control>,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Vec<String> {
    let created = created_volumes(state, deployment);
    if created.is_empty() {
        return Vec::new();
    }
    let (list, mut trashed) = tokio::join!(
        stored::search(control, None, SEARCH_TIMEOUT),
        uninstalled_volumes(control, SEARCH_TIMEOUT)
    );
    trashed.retain(|name, _| created.contains(name));
    let rollbacks = Rollbacks::of(state);
    let mut found = BTreeMap::new();
    for name in created {
        let intact = list.backups.iter().filter(|backup| !backup.is_damaged());
        let files = intact.filter_map(|backup| BackupName::parse(&backup.file));
        let usable = files.filter(|file| file.is_named(&name) && !rollbacks.rejects_file(file));
        let newest = usable.max_by_key(|file| (file.taken_at, file.sequence));
        found.extend(newest.map(|file| (name, file)));
    }
    if found.is_empty() && trashed.is_empty() {
        return Vec::new();
    }
    // A volume that was just restored may not be in the catalog yet.
    let survey = Survey::take(control, &Query::default()).await;
    let is_absent = |name: &str| survey.volumes().all(|volume| volume.name != name);
    trashed.retain(|name, _| is_absent(name));
    // The trash also has the changes since an earlier backup, and the data's passwords.
    found.retain(|name, file| {
        is_absent(name) && trashed.get(name).is_none_or(|kept| kept.created_at < file.taken_at)
    });
    let in_trash = trashed.iter().map(|(name, kept)| {
        format!(
            "volume {name} is created again without its earlier data, which is in the trash. To \
             get the application back with that data, run `bramble trash restore {}`",
            kept.entry
        )
    });
    let in_backups = found.iter().map(|(name, file)| {
        format!(
            "volume {name} no longer exists and is created again, but `bramble volume backups \
             {name}` lists its earlier data. To restore the newest, deploy and then run `bramble \
             volume restore {name} --backup {file} --stop`"
        )
    });
    in_trash.chain(in_backups).collect()
}

/// The volumes of a deployment that are neither in the catalog nor awaited by its services.
fn created_volumes(state: &ClusterState, deployment: &StackDeployment) -> BTreeSet<String> {
    let mut created = BTreeSet::new();
    for (id, spec) in &deployment.services {
        for (_, data) in data_of(state, *id, spec) {
            if is_plain(&data) && copies(state, &data.name).is_empty() {
                created.insert(data.name);
            }
        }
    }
    remove_awaited(state, &deployment.name, &mut created);
    created
}

/// The volumes of a service that has not started yet do not exist either, but are not `missing`.
fn remove_awaited(state: &ClusterState, stack: &str, missing: &mut BTreeSet<String>) {
    for service in state.services_of(stack).filter(|service| {
        !service.is_stopped && service.spec.mode != ServiceMode::Replicated { replicas: 0 }
    }) {
        for (_, data) in data_of(state, service.id, &service.spec) {
            missing.remove(&data.name);
        }
    }
}

/// Names each added mount whose volume has files from a version that is no longer deployed. A
/// migration that was rolled back would find its earlier result there, and not run again.
pub(super) async fn leftovers(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Vec<String> {
    let mut found = Vec::new();
    for (id, spec) in &deployment.services {
        let is_leftover = |volume: &&Volume| {
            state.services_using(volume).is_empty()
                && volume.users.iter().any(|user| user.service == spec.name)
        };
        for (_, data) in data_of(state, *id, spec) {
            if !data.mount.is_read_only && copies(state, &data.name).iter().any(is_leftover) {
                found.push((&spec.name, &data.mount.target, data.name));
            }
        }
    }
    if found.is_empty() {
        return Vec::new();
    }
    let inventory = Inventory {
        state,
        survey: Survey::take(control, &Query::default()).await,
        is_rollback: false,
    };
    found.retain(|(_, _, name)| inventory.may_have_files(name));
    let describe = |(service, target, name)| {
        format!(
            "{service}: {target} gets {name}, which still has the files of an earlier attempt or version: if they are outdated, give the volume a new name, or remove its exited containers with `docker rm` and then the volume"
        )
    };
    found.into_iter().map(describe).collect()
}

/// Refuses a rollback that would create one of its volumes again, and names unavailable ones.
pub(super) async fn require_volumes(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
) -> Result<Vec<String>, ControlError> {
    let (mut missing, mut outages) = (BTreeSet::new(), BTreeSet::new());
    for (id, spec) in &deployment.services {
        if spec.may_leave_volumes() || spec.mode == (ServiceMode::Replicated { replicas: 0 }) {
            continue;
        }
        for (slot, data) in data_of(state, *id, spec) {
            let bound = state.volumes().bound(&data.name, &spec.name, slot);
            let outage = bound.and_then(|volume| state.volume_outage(volume));
            outages.extend(outage.map(|outage| format!("{} {outage}", spec.name)));
            // A global service need not have run on every node.
            let is_optional =
                matches!(slot, Slot::Node(node) if data.name.contains(&node.to_string()));
            if is_plain(&data) && !is_optional && copies(state, &data.name).is_empty() {
                missing.insert(data.name);
            }
        }
    }
    remove_awaited(state, &deployment.name, &mut missing);
    if !missing.is_empty() {
        let survey = Survey::take(control, &Query::default()).await;
        missing.retain(|name| survey.volumes().all(|volume| volume.name != *name));
        if let (Some(name), Some(host)) = (missing.first(), survey.unreachable.first()) {
            return Err(ControlError::Conflict(format!(
                "volume {name} no longer exists, unless it is on node {host}, which did not \
                 answer: wait for that node, restore it with `bramble volume restore {name} \
                 --latest`, or start empty with `bramble volume create {name}`"
            )));
        }
    }
    let remedies = missing.iter().map(|name| {
        format!(
            "volume {name} no longer exists: restore it with `bramble volume restore {name} \
             --latest`, or start empty with `bramble volume create {name}`"
        )
    });
    match missing.is_empty() {
        true => Ok(Vec::from_iter(outages)),
        false => Err(ControlError::Conflict(Vec::from_iter(remedies).join("; "))),
    }
}

/// Whether it is a volume whose files Bramble stores, as opposed to a host path, disk or share.
fn is_plain(data: &MountedData<'_>) -> bool {
    data.device.is_none() && !data.name.starts_with('/')
}

fn copies<'a>(state: &'a ClusterState, name: &str) -> Vec<&'a Volume> {
    state.volumes().named(name).filter(|volume| !volume.is_superseded && !volume.is_new()).collect()
}

/// The catalog, and what the nodes find on their disks.
struct Inventory<'a> {
    state: &'a ClusterState,
    survey: Survey,
    is_rollback: bool,
}

impl Inventory<'_> {
    fn may_have_files(&self, name: &str) -> bool {
        let is_unchecked = |volume: &&Volume| {
            volume.replication.is_some()
                || !self.survey.reports.contains_key(&volume.node)
                || (volume.copy.is_path() && !volume.users.is_empty())
        };
        let mut paths = self.survey.reports.values().flat_map(|report| &report.paths);
        self.survey.volumes().any(|volume| volume.name == name && !volume.is_empty)
            || paths.any(|path| path.source.as_os_str() == name && !path.is_empty)
            || copies(self.state, name).iter().any(is_unchecked)
    }

    fn describe(&self, change: &MountChange<'_>) -> Option<String> {
        let MountChange { service, target, old, old_subpath, new, origin } = change;
        if !self.may_have_files(old) {
            return None;
        }
        let source = join(old, old_subpath);
        let Some(new) = new else {
            return Some(format!(
                "{service}: {target} no longer has the data in {source}, which is kept: mount it \
                 again, or save it with `bramble volume backup {} --files`",
                quote(old)
            ));
        };
        let (has_files, is_whole) = (self.may_have_files(&new.name), *old_subpath == new.subpath);
        if is_same_directory(old, new) {
            return None;
        }
        let destination = join(&new.name, new.subpath);
        if has_files && self.is_rollback && *origin == Origin::Current {
            return Some(format!(
                "{service}: {target} returns to {destination}, without the later writes to {source}"
            ));
        }
        if has_files && (is_whole || new.subpath.is_empty()) {
            return (*origin == Origin::Current).then(|| {
                format!(
                    "{service}: {target} switches to the files that are already in {destination}. \
                 Unless you have just copied them, they lack the latest writes to {source}"
                )
            });
        }
        let condition = if has_files || new.device.is_some() { "may be" } else { "starts" };
        let moment = match is_plain(new) {
            false => "replacing all files there, first deploy, then ",
            true if is_whole || new.subpath.is_empty() => "",
            true => "before this deployment, ",
        };
        let earlier = match origin {
            Origin::OtherStack(other) => format!(
                ", which is right for a new application. Only if this is stack {other} under a new \
                 name, its"
            ),
            Origin::SimilarStack(other) => {
                return Some(format!(
                    "{service}: {target} {condition} empty in {destination}, which is right for a \
                     new application. The data of stack {other} stays in {source}"
                ));
            }
            Origin::Parent => ", and any earlier".to_owned(),
            Origin::Current | Origin::Removed => ", and the earlier".to_owned(),
        };
        Some(format!(
            "{service}: {target} {condition} empty in {destination}{earlier} data stays in \
             {source}. To carry it over, {moment}run `{}` and then deploy",
            self.commands(change, new).join(" && ")
        ))
    }

    /// Stops the writers of the old data, so that no later write is left behind, and copies it.
    fn commands(&self, change: &MountChange<'_>, new: &MountedData<'_>) -> Vec<String> {
        let writers = self.state.services().values().filter(|service| {
            let mut mounted = data_of(self.state, service.id, &service.spec).into_iter();
            mounted.any(|(_, data)| data.name == change.old)
        });
        let stacks: BTreeSet<_> = writers.filter_map(|service| service.spec.stack()).collect();
        let mut commands = Vec::from_iter(
            stacks.iter().map(|stack| format!("bramble stack stop {}", quote(stack))),
        );
        let mut used = copies(self.state, &change.old);
        used.retain(|volume| !volume.users.is_empty());
        for clone in clone_commands(change, new) {
            match used.len() {
                ..=1 => commands.push(clone),
                _ => commands.extend(
                    used.iter().map(|volume| format!("{clone} --node {}", volume.hostname)),
                ),
            }
        }
        commands
    }
}

fn clone_commands(change: &MountChange<'_>, new: &MountedData<'_>) -> Vec<String> {
    let clone =
        |from: &str, to: &str| format!("bramble volume clone {} {}", quote(from), quote(to));
    let (old, mut options) = (&change.old, " --overwrite".to_owned());
    if change.old_subpath == new.subpath {
        return vec![clone(old, &new.name) + &options];
    }
    for (option, path) in [("from", change.old_subpath.as_str()), ("to", new.subpath)] {
        if !path.is_empty() {
            options = format!("{options} --{option}-path {}", quote(path));
        }
    }
    // A bind mount can only be read whole, and a directory cannot be copied into itself.
    let is_nested = *old == new.name && Path::new(new.subpath).starts_with(&change.old_subpath);
    if old.starts_with('/') || is_nested {
        let copy = format!("{}.previous", new.name);
        return vec![clone(old, &copy), clone(&copy, &new.name) + &options];
    }
    vec![clone(old, &new.name) + &options]
}

/// Whether a bind source is the absolute form of a stack's relative path, which the layout adopts.
fn is_same_directory(source: &str, new: &MountedData<'_>) -> bool {
    new.mount.label(DIRECTORY_LABEL).is_some_and(|root| {
        let path = Path::new(root).join(new.subpath);
        let names = path.components().filter(|part| matches!(part, Component::Normal(_)));
        source.starts_with('/') && Path::new(source).ends_with(names.collect::<PathBuf>())
    })
}

fn join(name: &str, subpath: &str) -> String {
    if subpath.is_empty() { name.to_owned() } else { format!("{name}/{subpath}") }
}

/// Quotes a word for a POSIX shell.
fn quote(argument: &str) -> String {
    match argument.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter)) {
        true => argument.to_owned(),
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

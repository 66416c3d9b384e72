//! Finds the `VOLUME` paths that an update would leave empty. An application that starts without
//! its data looks healthy, so no trial would notice.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use bramble_cluster::{ClusterState, Service, ServiceSpec, StackDeployment};
use futures_util::{FutureExt, future::join_all};

use crate::{
    Control,
    images::config_of,
    protection::untracked::{self, Freshness},
    services::data::is_anonymous,
};

/// Describes each such path. Unless the update `is_rolling`, unchanged services restart too.
pub(super) async fn emptied(
    control: &Control,
    state: &ClusterState,
    deployment: &StackDeployment,
    is_rolling: bool,
) -> Vec<String> {
    let mut checks = Vec::new();
    for service in state.services_of(&deployment.name) {
        let deployed = deployment.services.iter().find(|(id, _)| *id == service.id);
        let (old, new) = (&service.spec, deployed.map_or(&service.spec, |(_, spec)| spec));
        let restarts = (!is_rolling || old.task != new.task)
            && !deployment.removed_services.contains(&service.id);
        if restarts && !new.mode.is_job() && !new.may_leave_volumes() {
            checks.push(of_service(control, state, service, new));
        }
    }
    let added = deployment.services.iter().filter(|(id, _)| state.service(*id).is_none());
    let added = join_all(added.map(|(_, spec)| of_added_service(control, spec)));
    let (existing, added) = tokio::join!(join_all(checks), added);
    existing.into_iter().flatten().chain(added.into_iter().flatten()).collect()
}

/// The layout gives a new service its volumes only if it could read the image.
async fn of_added_service(control: &Control, spec: &ServiceSpec) -> Option<String> {
    if spec.mode.is_job() || spec.may_leave_volumes() {
        return None;
    }
    let config = config_of(control, spec).await;
    let is_mounted =
        config.is_some_and(|config| spec.task.unmounted_paths(&config.volumes).is_empty());
    let image = &spec.task.container.image.name;
    (!is_mounted)
        .then(|| format!("{}: failed to read which volumes {image} declares: try again", spec.name))
}

async fn of_service(
    control: &Control,
    state: &ClusterState,
    service: &Service,
    new: &ServiceSpec,
) -> Vec<String> {
    let old = &service.spec;
    let (name, image) = (&new.name, &new.task.container.image);
    let (before, after) = tokio::join!(declared(control, old), declared(control, new));
    if after.is_none() && *image != old.task.container.image {
        return vec![format!("{name}: failed to read which volumes {} declares", image.name)];
    }
    let mut holder = None;
    if before.is_none() {
        // Without the old image's declarations, only the nodes know of its temporary volumes.
        let files = untracked::survey(control, BTreeSet::new(), Freshness::Recent).boxed().await;
        holder = files.temporary_holder(state, service);
    }
    let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
    let anonymous = old.task.container.mounts.iter().filter(|mount| is_anonymous(mount));
    let mut temporary = BTreeSet::from_iter(anonymous.map(|mount| PathBuf::from(&mount.target)));
    temporary.extend(before.iter().filter(|path| !is_mounted(old, path)).cloned());
    let mut found = Vec::from_iter(temporary.iter().map(|path| {
        format!("{name}: {} is a temporary volume, which a restart empties: save its files with `docker cp`, and mount a named volume there", path.display())
    }));
    if let Some(node) = holder {
        found.push(format!(
            "{name}: its task on {} has files in a temporary volume, which a restart empties: find \
             its path with `docker inspect`, save the files with `docker cp`, and mount a named \
             volume there",
            state.hostname(node)
        ));
    }
    for path in after.difference(&before).filter(|path| !is_mounted(old, path)) {
        let advice = match before.difference(&after).next() {
            Some(earlier) => format!(
                "its data may have moved from {}, so see the image's upgrade notes",
                earlier.display()
            ),
            None if is_mounted(new, path) => continue,
            None => "mount a volume there in the Compose file".to_owned(),
        };
        found.push(format!(
            "{name}: the new image declares the volume {}, which may start empty: {advice}",
            path.display()
        ));
    }
    found
}

async fn declared(control: &Control, spec: &ServiceSpec) -> Option<BTreeSet<PathBuf>> {
    let paths = config_of(control, spec).await?.volumes.into_iter().map(PathBuf::from);
    Some(paths.filter(|path| path.is_absolute()).collect())
}

fn is_mounted(spec: &ServiceSpec, path: &Path) -> bool {
    spec.task.container.mounts.iter().any(|mount| Path::new(&mount.target) == path)
}

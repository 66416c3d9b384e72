//! Refuses a service that requests a replicated volume which it could not get.

use bramble_cluster::{ClusterState, Mount, MountKind, ServiceSpec, replicated_size};

/// Checks the mounts that differ from those of `previous`.
pub(super) fn check(
    state: &ClusterState,
    spec: &ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), String> {
    let is_known =
        |mount: &Mount| previous.is_some_and(|it| it.task.container.mounts.contains(mount));
    for mount in spec.task.container.mounts.iter().filter(|it| !is_known(it)) {
        let MountKind::Volume { name, options, .. } = &mount.kind else { continue };
        let checked = match replicated_size(options) {
            Ok(Some(_)) => check_request(state, spec, name),
            Ok(None) if options.contains_key("size") => {
                Err("`size` requires `replicas=2`".to_owned())
            }
            Ok(None) => Ok(()),
            Err(error) => Err(error.to_string()),
        };
        let subject = if name.is_empty() { &mount.target } else { name };
        checked.map_err(|reason| format!("volume {subject}: {reason}"))?;
    }
    Ok(())
}

fn check_request(state: &ClusterState, spec: &ServiceSpec, name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("a replicated volume needs a name".to_owned());
    }
    if spec.mode.is_global() {
        return Err(
            "a global service cannot use a replicated volume, which is mounted on one node"
                .to_owned(),
        );
    }
    // A stack stays deployable while a node is lost, and after its volume was grown.
    if state.volumes().replicated_named(name).is_some() {
        return Ok(());
    }
    state.check_replication(None).map_err(|error| error.to_string())?;
    let mut existing: Vec<_> = state.volumes().named(name).filter(|it| !it.is_superseded).collect();
    if existing.len() > 1 {
        existing.retain(|it| !state.services_using(it).is_empty());
    }
    existing
        .into_iter()
        .find_map(|it| state.conversion_obstacle(it))
        .map_or(Ok(()), |reason| Err(format!("cannot be replicated: {reason}")))
}

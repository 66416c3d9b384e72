//! `volumes_from`: a service also gets the mounts of other services. Sharing their volumes keeps it
//! on their node.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{MountKind, ServiceSpec};

use super::facts::{Facts, Refusal};
use crate::services::data::{
    ANONYMOUS_LABEL, has_same_target, is_anonymous, keep_anonymous_volumes, mounts,
};

/// The indexes of the services, each after those that it inherits from.
pub(super) fn order(facts: &Facts) -> Result<Vec<usize>, Refusal> {
    let name = |index: usize| &facts.services[index].name;
    let (mut order, mut pending) = (Vec::new(), Vec::from_iter(0..facts.services.len()));
    while let Some(&first) = pending.first() {
        let (names, before): (BTreeSet<_>, _) =
            (pending.iter().copied().map(name).collect(), order.len());
        order.extend(pending.extract_if(.., |index| {
            let mut sources = facts.volumes_from.get(name(*index)).into_iter().flatten();
            sources.all(|(source, _)| !names.contains(source))
        }));
        if order.len() == before {
            return Err((name(first).clone(), "circular reference in volumes_from".to_owned()));
        }
    }
    Ok(order)
}

/// Adds the inherited mounts of a service. Its own mounts, and data that it has, take precedence.
pub(super) fn inherit(
    facts: &Facts,
    services: &mut [ServiceSpec],
    index: usize,
) -> Result<(), Refusal> {
    let Some(sources) = facts.volumes_from.get(&services[index].name) else { return Ok(()) };
    let mut spec = services[index].clone();
    keep_anonymous_volumes(&mut spec, facts.previous(&services[index]));
    let refuse = |reason: String| (services[index].name.clone(), format!("volumes_from: {reason}"));
    for (name, is_read_only) in sources.iter().rev() {
        let deployed = || facts.state.service_by_container_name(name).map(|it| &it.spec);
        let source = services.iter().find(|it| it.name == *name).or_else(deployed);
        let source = source.ok_or_else(|| refuse(format!("service {name} not found")))?;
        for mut mount in mounts(source).cloned() {
            if matches!(mount.kind, MountKind::Tmpfs { .. })
                || mounts(&spec).any(|own| has_same_target(own, &mount))
            {
                continue;
            }
            if is_anonymous(&mount) {
                return Err(refuse(format!(
                    "{} of {name} is temporary: use a named volume",
                    mount.target
                )));
            }
            if let MountKind::Volume { name, labels, .. } = &mut mount.kind {
                // Compose uses the volumes of the service's first container.
                *name = name
                    .replace(' ', "")
                    .replace("{{.Task.Slot}}", "1")
                    .replace("{{.Service.Name}}", &source.name);
                labels.remove(ANONYMOUS_LABEL);
            }
            mount.is_read_only |= is_read_only;
            Arc::make_mut(&mut spec.task).container.mounts.push(mount);
        }
    }
    services[index] = spec;
    Ok(())
}

//! Warnings for `bramble.*` labels that have no effect because of their spelling or position.

use bramble_cluster::{
    BackupFormat, Labels, MountKind, SOCKET_SCOPE_LABEL, ServiceSpec, SocketScope,
    ingress::{PUBLIC_LABEL, ROUTE_LABEL, TLS_LABEL},
};

use crate::LabelTarget::{Container, Service, Volume};

/// The kind of object that a label is set on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LabelTarget {
    /// A service.
    Service,
    /// A container, of a task or standalone.
    Container,
    /// A volume or a volume mount.
    Volume,
}

/// Every label, and the objects on which it has an effect.
const KNOWN: &[(&str, &[LabelTarget])] = &[
    ("bramble.addresses", &[Service]),
    ("bramble.adopted", &[Volume]),
    ("bramble.affinity", &[Service]),
    ("bramble.anonymous", &[Volume]),
    ("bramble.app.id", &[Service]),
    ("bramble.app.source", &[Service]),
    ("bramble.backup", &[Service, Volume]),
    ("bramble.backup.command", &[Service, Volume]),
    ("bramble.backup.dumps", &[Service]),
    ("bramble.backup.exclude", &[Service]),
    ("bramble.backup.format", &[Service, Volume]),
    ("bramble.backup.keep", &[Service, Volume]),
    ("bramble.backup.restore", &[Service, Volume]),
    ("bramble.backup.timeout", &[Service, Volume]),
    ("bramble.backup.to", &[Service, Volume]),
    ("bramble.colocate", &[Service]),
    ("bramble.container-name", &[Service]),
    ("bramble.content", &[Volume]),
    ("bramble.depends-on", &[Service]),
    ("bramble.devices", &[Service]),
    ("bramble.directory", &[Volume]),
    ("bramble.directory-mode", &[Service, Volume]),
    ("bramble.disposable", &[Container]),
    ("bramble.docker-socket", &[Container]),
    ("bramble.file", &[Volume]),
    ("bramble.file-sharing", &[Service]),
    ("bramble.host-ips", &[Service]),
    ("bramble.ingress", &[Service]),
    ("bramble.ingress.public", &[Service]),
    ("bramble.ingress.upstream-tls", &[Service]),
    ("bramble.ipc", &[Service]),
    ("bramble.managed", &[Service]),
    ("bramble.network-of", &[Service]),
    ("bramble.new-bind", &[Service]),
    ("bramble.on-partition", &[Service]),
    ("bramble.overlap", &[Service]),
    ("bramble.path", &[Volume]),
    ("bramble.path-volume", &[Volume]),
    ("bramble.pid", &[Service]),
    ("bramble.privileged", &[Service]),
    ("bramble.reload", &[Service]),
    ("bramble.displaced-from", &[Volume]),
    ("bramble.restored-from", &[Volume]),
    ("bramble.schedule", &[Service]),
    ("bramble.shared-folder", &[Service]),
    ("bramble.subpath", &[Volume]),
    ("bramble.supplied", &[Volume]),
    ("bramble.time-zone", &[Service, Volume]),
    ("bramble.update.exclude", &[Service]),
    ("bramble.volume", &[Service]),
    ("bramble.vpn", &[Service]),
];
/// Longer keys are not compared with the known ones.
const KEY_BYTES: usize = 64;

/// The warnings for the labels of one object.
pub fn label_warnings(labels: &Labels, target: LabelTarget) -> Vec<String> {
    let invalid = BackupFormat::of(labels).err().map(|error| error.to_string());
    let invalid = invalid.into_iter().chain(socket_warning(labels).filter(|_| target == Container));
    labels.keys().filter_map(|key| warning(key, target)).chain(invalid).collect()
}

fn socket_warning(labels: &Labels) -> Option<String> {
    let value = labels.get(SOCKET_SCOPE_LABEL).filter(|_| SocketScope::of(labels).is_none())?;
    Some(format!("label `{SOCKET_SCOPE_LABEL}` is `cluster` or `node`: `{value}` counts as `node`"))
}

/// The warnings for the labels of a service, its container and its volumes.
pub fn service_label_warnings(spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = label_warnings(&spec.labels, Service);
    for (key, value) in &spec.task.container.labels {
        if key != ROUTE_LABEL && key != PUBLIC_LABEL && key != TLS_LABEL {
            warnings.extend(warning(key, Container));
        } else if spec.labels.get(key).is_some_and(|other| other != value) {
            warnings.push(format!("the service label `{key}` overrides the container label"));
        }
    }
    warnings.extend(socket_warning(&spec.task.container.labels));
    if let [None, Some(_)] = spec.route_labels() {
        warnings.push(format!("label `{PUBLIC_LABEL}` has no effect without `{ROUTE_LABEL}`"));
    }
    let has_routes = |labels: &Labels| labels.keys().any(|key| key.starts_with("traefik."));
    if has_routes(&spec.task.container.labels) && !has_routes(&spec.labels) {
        let warning = "Traefik's Swarm provider ignores container labels: use `deploy.labels`";
        warnings.push(warning.to_owned());
    }
    for mount in &spec.task.container.mounts {
        if let MountKind::Volume { labels, .. } = &mount.kind {
            warnings.extend(label_warnings(labels, Volume));
        }
    }
    warnings
}

fn warning(key: &str, target: LabelTarget) -> Option<String> {
    let lowercase = key.to_lowercase();
    let is_ours = lowercase.starts_with("bramble.");
    let limit = if is_ours { 3 } else { 2 };
    let known = KNOWN.iter().filter(|_| key.len() <= KEY_BYTES);
    let distances = known.map(|known| (strsim::osa_distance(&lowercase, known.0), known));
    let closest = distances.filter(|(distance, _)| *distance <= limit).min_by_key(|it| it.0);
    let Some((_, (name, targets))) = closest else {
        return is_ours.then(|| format!("unknown label `{key}` has no effect"));
    };
    let position = match targets {
        _ if targets.contains(&target) => "",
        [Volume] => " on a volume",
        [Container] => " on the container (`labels` in a Compose file)",
        _ => " on the service (`deploy.labels` in a Compose file)",
    };
    if key != *name {
        return Some(format!("unknown label `{key}`: did you mean `{name}`{position}?"));
    }
    let object = match target {
        Service => "service",
        Container => "container",
        Volume => "volume",
    };
    (!position.is_empty())
        .then(|| format!("label `{key}` has no effect on a {object}: set it{position}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_of_converted_and_supplied_volumes_are_known() {
        for key in [
            bramble_cluster::PATH_LABEL,
            "bramble.path-volume",
            crate::initial_data::SUPPLIED_LABEL,
        ] {
            assert_eq!(warning(key, Volume), None);
        }
    }

    #[test]
    fn misspelt_and_misplaced_labels_get_a_suggestion() {
        for (key, target, expected) in [
            ("bramble.bakup", Service, "did you mean `bramble.backup`?"),
            ("Brambel.backup_to", Volume, "did you mean `bramble.backup.to`?"),
            ("bramble.bakup", Container, "`bramble.backup` on the service (`deploy.labels`"),
            ("bramble.backup", Container, "no effect on a container: set it on the service"),
            ("bramble.volume", Volume, "no effect on a volume"),
            ("bramble.something", Service, "has no effect"),
        ] {
            let warning = warning(key, target).unwrap_or_default();
            assert!(warning.contains(expected), "{key}: {warning}");
        }
        assert_eq!(warning("bramble.backup", Volume), None);
        assert_eq!(warning("bramble.update.exclude", Service), None);
        assert_eq!(warning("traefik.enable", Container), None);
    }
}

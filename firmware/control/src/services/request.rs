//! Converts and checks a submitted service specification.

use std::sync::Arc;

use bramble_api_types::{
    InvalidField, container::write_image, service as json, submitted::Submitted,
};
use bramble_cluster::{
    ClusterState, ContainerNetwork, Content, PortConfig, PublishMode, Rejection, SecretOrConfigId,
    ServiceSpec,
};
use bramble_planner::shared_folders::resolve_aliases;

use super::{data, preflight};
use crate::{
    ControlError,
    lookup::{self, NamedNetwork},
};

/// Unsupported options that are refused, because they change what a service is or may do. All others are
/// ignored with a warning.
const REFUSED: [&str; 6] = [
    "Runtime",
    "TaskTemplate.ContainerSpec.Privileges",
    "TaskTemplate.PluginSpec",
    "TaskTemplate.NetworkAttachmentSpec",
    "ClusterOptions",
    "ImageOptions",
];

/// Converts a specification and returns warnings. `previous` is the one that it replaces.
pub(crate) fn translate(
    state: &ClusterState,
    request: Submitted<json::ServiceSpec>,
    previous: Option<&ServiceSpec>,
) -> Result<(ServiceSpec, Vec<String>), ControlError> {
    let mut spec = request.value.clone().into_cluster(previous)?;
    let mut warnings = Vec::new();
    for path in request.dropped_fields(&json::ServiceSpec::from_cluster(&spec)) {
        // `Networks` is moved to `TaskTemplate.Networks`; the others were checked to match the
        // default.
        let is_supported = path == "Networks"
            || path.ends_with("VolumeOptions.DriverConfig.Name")
            || path.ends_with("BindOptions.Propagation")
            // Nodes have neither AppArmor nor SELinux.
            || path.ends_with("Privileges.AppArmor.Mode")
            || path.contains("Privileges.SELinuxContext.");
        if is_supported {
            continue;
        }
        let is_refused = REFUSED
            .iter()
            .any(|refused| path.starts_with(refused) || path.contains(&format!(".{refused}")));
        if is_refused {
            return Err(InvalidField::new(path, "Bramble does not support this option").into());
        }
        warnings.push(format!("Bramble does not support {path}: it is ignored"));
    }
    resolve_aliases(state, &mut spec.task).map_err(ControlError::Conflict)?;
    state.redirect_mounts(&mut spec.task);
    warnings.extend(data::hidden_paths(state, &spec));
    warnings.extend(port_warnings(&spec));
    warnings.extend(log_warning(&spec));
    warnings.extend(bramble_api_types::service_label_warnings(&spec));
    warnings.extend(data::copy_warning(state, &spec));
    Ok((spec, warnings))
}

/// Resolves the image, networks, secrets and configs, and validates the result.
pub(crate) fn pin(
    state: &ClusterState,
    spec: ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<Box<ServiceSpec>, ControlError> {
    let mut spec = pin_image(state, spec, previous);
    pin_networks(state, &mut spec, previous)?;
    pin_secrets_and_configs(state, &mut spec, previous)?;
    check(&spec)?;
    // A service that was stored with an error can still be scaled down.
    if previous.is_none_or(|previous| {
        previous.task.container != spec.task.container
            || previous.task.log_driver != spec.task.log_driver
    }) {
        preflight::check_container(&spec).map_err(ControlError::BadRequest)?;
    }
    preflight::check_fixed_addresses(state, &spec).map_err(ControlError::BadRequest)?;
    Ok(Box::new(spec))
}

/// The credentials of the previous specification, unless they are for another registry. Read-only
/// clients can plan a stack, and must not have them sent to a server of their choice.
pub(crate) fn stored_login(spec: &ServiceSpec, previous: Option<&ServiceSpec>) -> Content {
    let previous = previous.filter(|previous| previous.registry() == spec.registry());
    previous.map(|previous| previous.registry_login.clone()).unwrap_or_default()
}

fn pin_image(
    state: &ClusterState,
    mut spec: ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> ServiceSpec {
    let reference = &spec.task.container.image;
    let is_unchanged = previous.is_some_and(|previous| {
        reference.digest.is_some() && previous.task.container.image == *reference
    });
    // An image that no node has is pulled by the first node that needs it.
    if !is_unchanged && let Ok(known) = lookup::image(state, &write_image(reference)) {
        let digest = known.digest;
        Arc::make_mut(&mut spec.task).container.image.digest = Some(digest);
    }
    spec
}

/// Replaces network names with IDs, except for predefined networks. An unchanged attachment keeps its
/// spelling, because a different one would restart all tasks.
fn pin_networks(
    state: &ClusterState,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    let known = previous.map(|previous| previous.task.networks.as_slice()).unwrap_or_default();
    for attachment in &mut Arc::make_mut(&mut spec.task).networks {
        let target = &attachment.target;
        if known.iter().any(|known| known.target == *target) {
            continue;
        }
        attachment.target = match lookup::network(state, target)? {
            NamedNetwork::Builtin(network) => network.name.to_owned(),
            NamedNetwork::Created(network) if network.spec.is_ingress => {
                let message = format!(
                    "a service cannot be attached to the ingress network {target}: publishing a \
                     port attaches it automatically"
                );
                return Err(ControlError::BadRequest(message));
            }
            NamedNetwork::Created(network) => network.id.to_string(),
        };
    }
    Ok(())
}

/// Pins secrets and configs to their IDs and current revisions. An unchanged reference keeps its
/// revision, so a service that was rolled back stays on the older one until a forced update.
fn pin_secrets_and_configs(
    state: &ClusterState,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    let previous = previous.filter(|it| {
        (it.task.force_update, it.task.reload_signal)
            == (spec.task.force_update, spec.task.reload_signal)
    });
    let known =
        previous.map(|it| it.task.container.secrets_and_configs.as_slice()).unwrap_or_default();
    for file in &mut Arc::make_mut(&mut spec.task).container.secrets_and_configs {
        let name =
            if file.id == SecretOrConfigId::default() { &file.name } else { &file.id.to_string() };
        let object = lookup::secret_or_config(state, file.kind, name)?;
        let existing = known.iter().find(|known| known.id == object.id);
        file.id = object.id;
        file.name.clone_from(&object.spec.name);
        file.revision = existing.map_or(object.revision, |existing| existing.revision);
    }
    Ok(())
}

/// Applies the cluster's validation before proposing.
fn check(spec: &ServiceSpec) -> Result<(), ControlError> {
    bramble_cluster::validate::service_spec(spec).map_err(|rejection| match rejection {
        Rejection::Invalid { field, reason } if field == "name" => {
            InvalidField::new(format!("name `{}`", spec.name), reason).into()
        }
        other => other.into(),
    })
}

/// A warning for a log driver that has no effect.
fn log_warning(spec: &ServiceSpec) -> Option<String> {
    let name = &spec.task.log_driver.as_ref()?.name;
    let is_supported = matches!(name.as_str(), "" | "json-file" | "local" | "none" | "syslog");
    (!is_supported).then(|| {
        format!(
            "log driver {name} is not supported: logs stay on the node; read them with `service \
             logs`"
        )
    })
}

/// Warnings for ports published by a service with the host network or no network.
fn port_warnings(spec: &ServiceSpec) -> Vec<String> {
    let network = spec.task.network();
    let warning = |PortConfig { target, published, mode, .. }: &PortConfig| match network {
        ContainerNetwork::Own => None,
        ContainerNetwork::Nothing if !spec.task.network_of.is_empty() => {
            Some(format!("port {target} is unreachable: publish it on {}", spec.task.network_of))
        }
        ContainerNetwork::Nothing => {
            Some(format!("port {target} is unreachable: the service has no network"))
        }
        ContainerNetwork::Host if *published == 0 => Some(format!(
            "port {target} is not assigned a published port: the service uses the host network \
             and listens on {target} directly"
        )),
        ContainerNetwork::Host if published != target => Some(format!(
            "port {published} is not mapped to {target}: the service uses the host network, so \
             connect to the port it listens on"
        )),
        ContainerNetwork::Host => (*mode == PublishMode::Ingress).then(|| {
            format!("port {published} is reachable only on nodes that run a task of the service")
        }),
    };
    spec.endpoint.ports.iter().filter_map(warning).collect()
}

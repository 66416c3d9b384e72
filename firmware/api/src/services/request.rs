//! What a person asks of a service, understood.

use std::sync::Arc;

use bramble_api_types::{container::write_image, json::InvalidField, service as json};
use bramble_cluster::{
    ClusterState, ContainerNetwork, DocumentId, PortConfig, PublishMode, Rejection, ServiceSpec,
};
use serde_json::Value;

use super::data;
use crate::{
    body,
    error::ApiError,
    lookup::{self, NamedNetwork},
    unsupported,
};

/// Options that change what a service is or may do: asking for them is refused. All others are
/// ignored with a warning.
const REFUSED: [&str; 8] = [
    "Runtime",
    "TaskTemplate.ContainerSpec.Privileges",
    "TaskTemplate.PluginSpec",
    "TaskTemplate.NetworkAttachmentSpec",
    "TaskTemplate.Resources.Reservations.GenericResources",
    "VolumeOptions.Subpath",
    "ClusterOptions",
    "ImageOptions",
];

/// Translates a specification, and says what the person should know. `previous` is what it changes.
pub(super) fn translate(
    request: Value,
    previous: Option<&ServiceSpec>,
) -> Result<(ServiceSpec, Vec<String>), ApiError> {
    let wire: json::ServiceSpec = body::read(request.clone())?;
    let spec = wire.into_cluster(previous)?;
    let echo = serde_json::to_value(json::ServiceSpec::from_cluster(&spec))
        .map_err(|error| ApiError::internal(&error))?;
    let mut warnings = Vec::new();
    for path in unsupported::leftovers(&request, &echo) {
        // The first is moved to `TaskTemplate.Networks`; the others were found to say what is so anyhow.
        let is_kept = path == "Networks"
            || path.ends_with("VolumeOptions.DriverConfig.Name")
            || path.ends_with("BindOptions.Propagation")
            // No board has AppArmor, nor what it keeps containers from on others.
            || path.ends_with("Privileges.AppArmor.Mode")
            // Nor SELinux.
            || path.contains("Privileges.SELinuxContext.");
        if is_kept {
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
    warnings.extend(port_warnings(&spec));
    warnings.extend(log_warning(&spec));
    warnings.extend(bramble_api_types::service_label_warnings(&spec));
    warnings.extend(data::copy_warning(&spec));
    Ok((spec, warnings))
}

/// Pins the image and the networks to what their names mean now, and refuses what the cluster would
/// refuse.
pub(super) fn settle(
    state: &ClusterState,
    spec: ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<Box<ServiceSpec>, ApiError> {
    let mut spec = pin_image(state, spec, previous);
    pin_networks(state, &mut spec, previous)?;
    pin_documents(state, &mut spec, previous)?;
    check(&spec)?;
    Ok(Box::new(spec))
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
    // What no board has is taken from its registry by the first that needs it.
    if !is_unchanged && let Ok(known) = lookup::image(state, &write_image(reference)) {
        let digest = known.digest;
        Arc::make_mut(&mut spec.task).container.image.digest = Some(digest);
    }
    spec
}

/// Networks are known by their ids, but for those that every board has. What an update leaves as it is
/// stays as it was written: another spelling would start all tasks anew.
fn pin_networks(
    state: &ClusterState,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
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
                return Err(ApiError::BadRequest(message));
            }
            NamedNetwork::Created(network) => network.id.to_string(),
        };
    }
    Ok(())
}

/// Secrets and configs are known by their ids, and have the content that is there now. What an update
/// leaves as it is keeps the content that it had: a service that went back to an older one stays there,
/// until it is told to start anew.
fn pin_documents(
    state: &ClusterState,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let previous = previous.filter(|it| {
        (it.task.force_update, it.task.reload_signal)
            == (spec.task.force_update, spec.task.reload_signal)
    });
    let known = previous.map(|it| it.task.container.documents.as_slice()).unwrap_or_default();
    for file in &mut Arc::make_mut(&mut spec.task).container.documents {
        let name = if file.id == DocumentId::default() { &file.name } else { &file.id.to_string() };
        let document = lookup::document(state, file.kind, name)?;
        let kept = known.iter().find(|known| known.id == document.id);
        file.id = document.id;
        file.name.clone_from(&document.spec.name);
        file.revision = kept.map_or(document.revision, |kept| kept.revision);
    }
    Ok(())
}

/// What can be refused before the cluster is asked, in the same words.
fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    bramble_cluster::validate::service_spec(spec).map_err(|rejection| match rejection {
        Rejection::Invalid { field, reason } if field == "name" => {
            InvalidField::new(format!("name `{}`", spec.name), reason).into()
        }
        other => other.into(),
    })
}

/// Boards keep logs themselves, whatever else Docker could hand them to.
fn log_warning(spec: &ServiceSpec) -> Option<String> {
    let name = &spec.task.log_driver.as_ref()?.name;
    let is_kept = matches!(name.as_str(), "" | "json-file" | "local" | "none");
    (!is_kept).then(|| {
        format!(
            "log driver {name} is not supported: logs stay on the node; read them with `service \
             logs`"
        )
    })
}

/// What published ports mean for containers that have their board's network, or none.
fn port_warnings(spec: &ServiceSpec) -> Vec<String> {
    let network = spec.task.network();
    let warning = |PortConfig { target, published, mode, .. }: &PortConfig| match network {
        ContainerNetwork::Own => None,
        ContainerNetwork::Nothing => {
            Some(format!("port {target} is unreachable: the service has no network"))
        }
        ContainerNetwork::Board if *published == 0 => Some(format!(
            "port {target} is not assigned a published port: the service uses the host network \
             and listens on {target} directly"
        )),
        ContainerNetwork::Board if published != target => Some(format!(
            "port {published} is not mapped to {target}: the service uses the host network, so \
             connect to the port it listens on"
        )),
        ContainerNetwork::Board => (*mode == PublishMode::Ingress).then(|| {
            format!("port {published} is reachable only on nodes that run a task of the service")
        }),
    };
    spec.endpoint.ports.iter().filter_map(warning).collect()
}

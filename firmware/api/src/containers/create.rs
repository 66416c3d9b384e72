//! `POST /containers/create`

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use bramble_api_types::{LabelTarget, label_warnings, submitted::dropped_fields};
use bramble_build::parse_platform;
use bramble_cluster::Platform;
use bramble_control::{Control, ControlError, containers::compose, images::ensure_local};
use bramble_engine::{CreateOptions, is_ignored_log_driver};
use bramble_workload::{Config, HostConfig, Passthrough};
use serde_json::{Value, json};

use crate::{
    body::{self, read},
    error::ApiError,
    parameters::Parameters,
};

/// Settings that have no effect or match fixed behaviour, and so need no warning.
const SILENTLY_IGNORED: [(&str, &[&str]); 6] = [
    ("ArgsEscaped", &[]),
    ("ContainerIDFile", &[]),
    ("Runtime", &["runc", "io.containerd.runc.v2"]),
    ("CgroupnsMode", &["private"]),
    ("Isolation", &["default"]),
    ("VolumeDriver", &["local"]),
];

pub(super) async fn create(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let body = body::json(&headers, body).await?;
    let Value::Object(mut body) = body else {
        return Err(
            ControlError::BadRequest("the request body must be a JSON object".to_owned()).into()
        );
    };
    let mut take = |name: &str| body.remove(name).unwrap_or_else(|| json!({}));
    let host: HostConfig = read(take("HostConfig"))?;
    let mut networking = take("NetworkingConfig");
    let endpoints = networking.as_object_mut().and_then(|it| it.remove("EndpointsConfig"));
    let config: Config = read(Value::Object(body))?;
    compose::refuse_stack_name(&control, &config.labels)?;
    let requested = CreateOptions {
        name: parameters.text("name").to_owned(),
        image: ensure_local(&control, &config.image).await,
        config,
        endpoints: read(endpoints.unwrap_or_else(|| json!({})))?,
        host,
    };
    if let Some(platform) = parameters.non_empty("platform") {
        check_image_platform(&control, &requested.config.image, platform).await?;
    }
    let mut warnings = ignored_setting_warnings("", &requested.config.rest);
    warnings.extend(ignored_setting_warnings("HostConfig.", &requested.host.rest));
    warnings.extend(memory_warning(requested.host.memory.max(requested.host.memory_reservation)));
    warnings.extend(label_warnings(&requested.config.labels, LabelTarget::Container));
    let driver = &requested.host.log_config.kind;
    if is_ignored_log_driver(driver) {
        warnings.push(format!(
            "log driver {driver} is not supported: logs stay on the node; read them with `docker \
             logs`"
        ));
    }
    let container = control.engine.create(requested).await?;
    let response = json!({ "Id": container.id.to_string(), "Warnings": warnings });
    Ok((StatusCode::CREATED, Json(response)))
}

/// Rejects a local image of the wrong platform, so that the client pulls the right one.
async fn check_image_platform(
    control: &Control,
    image: &str,
    platform: &str,
) -> Result<(), ControlError> {
    let Ok(found) = control.images.resolve(image) else { return Ok(()) };
    let actual = control
        .images
        .config(found.digest)
        .await
        .map_err(|error| ControlError::internal(&error))?;
    check_platform(image, &actual.platform, platform)
}

fn check_platform(image: &str, actual: &Platform, platform: &str) -> Result<(), ControlError> {
    let requested = parse_platform(platform).map_err(|error| ControlError::invalid(&error))?;
    if *actual == requested {
        return Ok(());
    }
    Err(ControlError::Missing(format!(
        "image with reference {image} was found but does not match the specified platform: wanted \
         {platform}, actual: {}/{}",
        actual.os, actual.architecture
    )))
}

/// The warning for a memory limit that the kernel cannot enforce.
pub(super) fn memory_warning(bytes: i64) -> Option<String> {
    let text = "the memory limit is ignored: the kernel's memory controller is disabled";
    (bytes > 0 && !bramble_containers::has_memory_controller()).then(|| text.to_owned())
}

/// Returns a warning for each ignored setting.
pub(super) fn ignored_setting_warnings(prefix: &str, rest: &Passthrough) -> Vec<String> {
    let Value::Object(rest) = json!(rest) else { return Vec::new() };
    let needs_warning = |(name, value): &(&String, &Value)| {
        // Docker's client sends -1 for "unlimited".
        if **value == json!(-1) {
            return false;
        }
        let known = SILENTLY_IGNORED.iter().find(|(known, _)| known == name);
        known.is_none_or(|(_, allowed)| {
            !allowed.is_empty() && !value.as_str().is_some_and(|value| allowed.contains(&value))
        })
    };
    let rest = rest.iter().filter(needs_warning).map(|(name, value)| (name.clone(), value.clone()));
    let ignored = dropped_fields(&Value::Object(rest.collect()), &json!({}));
    ignored.iter().map(|name| format!("{prefix}{name} is not supported and was ignored")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_matches_every_spelling_of_its_platform() {
        let actual = Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() };
        for platform in ["linux/arm64", "linux/arm64/v8", "linux/aarch64", "arm64", "aarch64"] {
            assert!(check_platform("nginx", &actual, platform).is_ok(), "{platform}");
        }
        let other = check_platform("nginx", &actual, "linux/amd64").unwrap_err();
        assert!(matches!(other, ControlError::Missing(_)), "{other}");
        let unknown = check_platform("nginx", &actual, "toaster").unwrap_err();
        assert!(matches!(unknown, ControlError::BadRequest(_)), "{unknown}");
    }

    #[test]
    fn ignored_settings_cause_warnings() {
        let rest = json!({
            "Runtime": "runc",
            "BlkioWeight": 300,
            "CpusetMems": "",
            "MemorySwappiness": -1,
            "Isolation": "hyperv",
            "ArgsEscaped": true,
        });
        let warnings = ignored_setting_warnings("HostConfig.", &read(rest).expect("a JSON object"));
        assert_eq!(
            warnings,
            [
                "HostConfig.BlkioWeight is not supported and was ignored",
                "HostConfig.Isolation is not supported and was ignored",
            ]
        );
    }
}

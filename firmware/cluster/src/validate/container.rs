//! Validation of container specs.

use std::collections::BTreeSet;

use super::{
    secret_or_config,
    text::{labels, list, max_length, optional_duration, text},
};
use crate::{
    ContainerSpec, DeviceUse, Healthcheck, ImageName, Mount, MountKind, Rejection, Ulimit, limits,
};

pub(super) fn container_spec(container: &ContainerSpec) -> Result<(), Rejection> {
    image_name(&container.image.name)?;
    labels("container labels", &container.labels)?;
    labels("sysctls", &container.sysctls)?;
    let texts = [
        ("hostname", &container.hostname),
        ("working directory", &container.directory),
        ("user", &container.user),
    ];
    texts.into_iter().try_for_each(|(field, value)| text(field, value))?;
    let lists = [
        ("entrypoint", &container.entrypoint),
        ("arguments", &container.arguments),
        ("environment", &container.environment),
        ("groups", &container.groups),
        ("hosts", &container.hosts),
        ("dns servers", &container.dns_servers),
        ("dns search domains", &container.dns_search),
        ("dns options", &container.dns_options),
        ("added capabilities", &container.capabilities_added),
        ("dropped capabilities", &container.capabilities_dropped),
    ];
    for (field, values) in lists {
        list(field, values.len(), limits::LIST)?;
        values.iter().try_for_each(|value| text(field, value))?;
    }
    if container.environment.iter().any(|line| line.is_empty() || line.starts_with('=')) {
        return Err(Rejection::invalid("environment", "a variable has no name"));
    }
    let capabilities =
        || container.capabilities_added.iter().chain(&container.capabilities_dropped);
    if let Some(name) = capabilities().find(|name| !is_capability(name)) {
        return Err(Rejection::invalid("capability", format!("unknown name {name}")));
    }
    if !(-1000..=1000).contains(&container.oom_score_adjustment) {
        return Err(Rejection::invalid("OOM score", "must be between -1000 and 1000"));
    }
    optional_duration("stop grace period", container.stop_grace_period)?;
    stop_signal(&container.stop_signal)?;
    mounts(&container.mounts)?;
    secret_or_config::files(&container.secrets_and_configs)?;
    ulimits(&container.ulimits)?;
    devices(&container.privileges.devices)?;
    container.healthcheck.as_ref().map_or(Ok(()), healthcheck)
}

fn image_name(name: &str) -> Result<(), Rejection> {
    if name.is_empty() {
        return Err(Rejection::invalid("image", "must not be empty"));
    }
    match name.parse::<ImageName>() {
        Ok(_) => Ok(()),
        Err(error) => Err(Rejection::invalid("image", error.to_string())),
    }
}

/// Accepts `ALL` or a capability name. As in Docker, the `CAP_` prefix is optional.
fn is_capability(name: &str) -> bool {
    let name = name.strip_prefix("CAP_").unwrap_or(name);
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
}

fn stop_signal(signal: &str) -> Result<(), Rejection> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'-';
    if signal.len() > 16 || !signal.bytes().all(is_plain) {
        return Err(Rejection::invalid(
            "stop signal",
            "expected a name or number, such as SIGTERM or 15",
        ));
    }
    Ok(())
}

fn mounts(mounts: &[Mount]) -> Result<(), Rejection> {
    list("mounts", mounts.len(), limits::LIST)?;
    let mut targets = BTreeSet::new();
    for mount in mounts {
        absolute("mount target", &mount.target)?;
        if mount.target.trim_end_matches('/').is_empty() {
            return Err(Rejection::invalid("mount target", "must not be /"));
        }
        if !targets.insert(mount.target.trim_end_matches('/')) {
            let reason = format!("{} is mounted twice", mount.target);
            return Err(Rejection::invalid("mount target", reason));
        }
        match &mount.kind {
            MountKind::Bind { source, .. } => absolute("bind source", source)?,
            MountKind::Volume { name, labels: user_labels, options, .. } => {
                labels("volume labels", user_labels)?;
                labels("volume options", options)?;
                volume_name(name)?;
            }
            MountKind::Tmpfs { mode, .. } if *mode > 0o7777 => {
                return Err(Rejection::invalid("tmpfs mode", "must be at most 7777 (octal)"));
            }
            MountKind::Tmpfs { options, .. } => {
                if let Some(option) = options.iter().find(|it| !crate::tmpfs::is_extra_option(it)) {
                    return Err(Rejection::invalid(
                        "tmpfs option",
                        format!("`{option}` is unknown"),
                    ));
                }
            }
        }
    }
    Ok(())
}

/// A volume's name becomes the name of a directory.
fn volume_name(name: &str) -> Result<(), Rejection> {
    let name = &crate::volume::source::expand(name, &[(".Task.Slot", "1"), (".Service.Name", "s")]);
    if name.contains("{{") {
        let reason = "only the templates {{.Task.Slot}} and {{.Service.Name}} are supported";
        return Err(Rejection::invalid("volume name", reason));
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let has_valid_start = name.bytes().next().is_none_or(|byte| byte.is_ascii_alphanumeric());
    if !has_valid_start || !name.bytes().all(is_plain) {
        return Err(Rejection::invalid(
            "volume name",
            "must contain only letters, digits, _, . and -, and begin with a letter or digit",
        ));
    }
    max_length("volume name", name, 255)
}

fn absolute(field: &str, path: &str) -> Result<(), Rejection> {
    max_length(field, path, 4_096)?;
    if !path.starts_with('/') {
        return Err(Rejection::invalid(field, format!("`{path}` is not an absolute path")));
    }
    if path.split('/').any(|part| part == "..") {
        return Err(Rejection::invalid(field, format!("`{path}` must not contain `..`")));
    }
    Ok(())
}

fn devices(devices: &[DeviceUse]) -> Result<(), Rejection> {
    list("devices", devices.len(), limits::DEVICES)?;
    for device in devices {
        text("device", &device.source.to_string())?;
        text("device", &device.access)?;
        if !device.target.is_empty() {
            absolute("device target", &device.target)?;
        }
    }
    Ok(())
}

fn ulimits(ulimits: &[Ulimit]) -> Result<(), Rejection> {
    list("ulimits", ulimits.len(), limits::LIST)?;
    for ulimit in ulimits {
        text("ulimit", &ulimit.name)?;
        let (soft, hard) = (ulimit.soft, ulimit.hard);
        if hard != -1 && (soft > hard || soft == -1) {
            let reason = format!("{}: the soft limit exceeds the hard limit", ulimit.name);
            return Err(Rejection::invalid("ulimit", reason));
        }
    }
    Ok(())
}

fn healthcheck(check: &Healthcheck) -> Result<(), Rejection> {
    list("healthcheck", check.test.len(), limits::LIST)?;
    check.test.iter().try_for_each(|argument| text("healthcheck", argument))?;
    let times = [
        ("healthcheck interval", check.interval),
        ("healthcheck timeout", check.timeout),
        ("healthcheck start period", check.start_period),
        ("healthcheck start interval", check.start_interval),
    ];
    times.into_iter().try_for_each(|(field, time)| optional_duration(field, time))
}

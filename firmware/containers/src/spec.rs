//! Generates OCI runtime specifications that match Docker's for the same request.

mod capabilities;
mod devices;
mod linux;
mod mounts;
mod names;
mod process;
mod signal;
mod user;

use std::{collections::HashMap, path::PathBuf};

use bramble_cluster::{ContainerSpec, Healthcheck, LogDriver};
use oci_spec::{
    OciSpecError,
    runtime::{RootBuilder, SpecBuilder},
};

use self::mounts::Mounts;
pub use self::{
    linux::MIN_MEMORY,
    signal::signal_number,
    user::{file_owner, identity},
};
pub(crate) use self::{
    names::{HostFiles, host_resolv_conf},
    process::write_exec,
};
use crate::{
    ContainerRequest, Layout, Namespace, protocol::SettingsV1, runtime_spec::RuntimeSpec,
    volumes::NewVolume,
};

/// The default stop grace period.
const GRACE_MILLISECONDS: u64 = 10_000;
/// The default size and number of log segments: 1 MiB in total.
const SEGMENT_BYTES: u64 = 128 * 1024;
const SEGMENTS: u32 = 8;
/// The maximum total size of a log, which is kept in memory.
const RING_BYTES: u64 = 64 * 1024 * 1024;
/// The annotation that disables the seccomp filter.
pub(crate) const UNCONFINED: &str = "bramble.seccomp.unconfined";

/// The annotation that makes the helper run a minimal init as PID 1.
pub(crate) const WITH_INIT: &str = "bramble.init";
/// The annotation that stores the `Healthcheck` as JSON.
const HEALTHCHECK: &str = "bramble.healthcheck";
/// The annotation that keeps the ports that the container listens on (OCI image specification,
/// "Annotation fields").
const EXPOSED_PORTS: &str = "org.opencontainers.image.exposedPorts";

/// A container request is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct SpecError {
    /// The field of the specification, by its name in the cluster's types.
    pub field: String,
    /// A human-readable reason.
    pub reason: String,
}

impl SpecError {
    pub(crate) fn new(field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { field: field.into(), reason: reason.into() }
    }
}

impl From<OciSpecError> for SpecError {
    fn from(error: OciSpecError) -> Self {
        Self::new("specification", error.to_string())
    }
}

/// The contents of a bundle.
#[derive(Debug)]
pub(crate) struct BundleContents {
    /// The OCI runtime specification.
    pub(crate) config: RuntimeSpec,
    /// The supervisor's additional settings.
    pub(crate) settings: SettingsV1,
    /// `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
    pub(crate) files: HostFiles,
    /// Volumes that may have to be created.
    pub(crate) volumes: Vec<NewVolume>,
    /// Host directories to create.
    pub(crate) directories: Vec<PathBuf>,
}

/// Finds the errors in a request that depend on neither the image nor the node.
pub fn check_request(mut request: ContainerRequest) -> Result<(), SpecError> {
    let spec = &mut request.spec;
    let added = std::mem::take(&mut spec.capabilities_added);
    capabilities::effective(rustix::thread::CapabilitySet::all(), &added, &[])?;
    (spec.user, spec.groups, spec.entrypoint) = (String::new(), Vec::new(), vec!["/".to_owned()]);
    let hostname = names::hostname(spec, request.id)?;
    let capabilities =
        capabilities::effective(capabilities::permitted(), &[], &spec.capabilities_dropped)?;
    names::files(spec, &hostname, &request.network)?;
    process::write(&request, &hostname, capabilities)?;
    linux::write(&Layout::new("/", "/", "/"), &request)?;
    settings(&request).map(drop)
}

/// Writes the specification of a container.
pub(crate) fn write(
    layout: &Layout,
    request: &ContainerRequest,
) -> Result<BundleContents, SpecError> {
    let spec = &request.spec;
    let hostname = names::hostname(spec, request.id)?;
    let (added, dropped) = (&spec.capabilities_added, &spec.capabilities_dropped);
    let capabilities = match request.privileges.is_privileged {
        true => capabilities::permitted(),
        false => capabilities::effective(capabilities::permitted(), added, dropped)?,
    };
    let process = process::write(request, &hostname, capabilities)?;
    let Mounts { entries, volumes, directories } = mounts::write(layout, request)?;
    let files = names::files(spec, &hostname, &request.network)?;
    let mut config = SpecBuilder::default()
        .version("1.2.0")
        .process(process)
        .root(RootBuilder::default().path(&request.rootfs).readonly(spec.is_read_only).build()?)
        .mounts(entries)
        .annotations(annotations(request))
        .linux(linux::write(layout, request)?)
        .build()?;
    // In a shared UTS namespace, this would rename the namespace's owner.
    config.set_hostname((request.sharing.hostname == Namespace::Own).then_some(hostname));
    Ok(BundleContents {
        config: RuntimeSpec(config),
        settings: settings(request)?,
        files,
        volumes,
        directories,
    })
}

/// The health check of a created container.
pub(crate) fn healthcheck(spec: &RuntimeSpec) -> Option<Healthcheck> {
    serde_json::from_str(spec.annotation(HEALTHCHECK)?).ok()
}

fn annotations(request: &ContainerRequest) -> HashMap<String, String> {
    let ContainerSpec { labels, has_init, healthcheck, .. } = &request.spec;
    // Labels must not set these annotations.
    let reserved = [UNCONFINED, WITH_INIT, HEALTHCHECK, EXPOSED_PORTS];
    let labels = labels.iter().filter(|(key, _)| !reserved.contains(&key.as_str()));
    let mut all: HashMap<_, _> = labels.map(|(key, value)| (key.clone(), value.clone())).collect();
    if request.privileges.is_privileged || request.privileges.is_unconfined {
        all.insert(UNCONFINED.to_owned(), "1".to_owned());
    }
    if *has_init == Some(true) {
        all.insert(WITH_INIT.to_owned(), "1".to_owned());
    }
    if let Some(Ok(healthcheck)) = healthcheck.as_ref().map(serde_json::to_string) {
        all.insert(HEALTHCHECK.to_owned(), healthcheck);
    }
    if !request.exposed_ports.is_empty() {
        let ports: Vec<&str> = request.exposed_ports.iter().map(String::as_str).collect();
        all.insert(EXPOSED_PORTS.to_owned(), ports.join(","));
    }
    all
}

fn settings(request: &ContainerRequest) -> Result<SettingsV1, SpecError> {
    let spec = &request.spec;
    let stop_signal = match spec.stop_signal.as_str() {
        "" => nix::libc::SIGTERM,
        text => signal_number(text).ok_or_else(|| {
            SpecError::new(
                "stop_signal",
                format!(
                    "invalid signal `{text}`: expected a name or number, such as SIGTERM or 15"
                ),
            )
        })?,
    };
    let grace = spec
        .stop_grace_period
        .map_or(GRACE_MILLISECONDS, |grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
    let (segment_bytes, segments) = ring(request.log_driver.as_ref())?;
    Ok(SettingsV1 {
        owner: request.owner,
        stop_signal,
        grace_milliseconds: grace,
        segment_bytes,
        segments,
        has_terminal: spec.has_terminal,
        has_open_stdin: spec.has_open_stdin,
        log: request.log.clone(),
    })
}

/// The size of a log: the options of Docker's `json-file` and `local` drivers, in segments.
fn ring(driver: Option<&LogDriver>) -> Result<(u64, u32), SpecError> {
    let Some(driver) = driver else { return Ok((SEGMENT_BYTES, SEGMENTS)) };
    let option = |name: &str| driver.options.get(name).map(String::as_str);
    if driver.name == "none" {
        return Ok((0, 0));
    }
    let bytes = match option("max-size") {
        None => SEGMENT_BYTES * u64::from(SEGMENTS),
        Some(text) => bramble_units::parse_size(text).ok_or_else(|| {
            SpecError::new(
                "log_driver.max-size",
                format!("invalid size `{text}`: expected a value such as 512k or 10m"),
            )
        })?,
    };
    let files = match option("max-file") {
        None => 1,
        Some(text) => text.parse().ok().filter(|files| *files > 0).ok_or_else(|| {
            SpecError::new("log_driver.max-file", format!("invalid number of files `{text}`"))
        })?,
    };
    let total = bytes.saturating_mul(files).clamp(4 * 1024, RING_BYTES);
    // At most 1 MiB each, because the segment being written cannot be evicted.
    let segments = u32::try_from(total.div_ceil(1 << 20)).unwrap_or_default().max(SEGMENTS);
    Ok((total.div_ceil(segments.into()), segments))
}

#[cfg(test)]
mod tests;

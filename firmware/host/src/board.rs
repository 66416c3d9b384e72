//! Static host information: name, model, platform and resources.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{
    Labels, MODEL_LABEL, NodeDescription, Platform, Resources, format::SchemaCapabilities,
};

/// The mount points of procfs and sysfs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    /// `/proc`.
    pub proc: PathBuf,
    /// `/sys`.
    pub sys: PathBuf,
}

impl Default for Sources {
    fn default() -> Self {
        Self { proc: PathBuf::from("/proc"), sys: PathBuf::from("/sys") }
    }
}

/// Standard Linux host information could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadHostError {
    /// The file could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file has unexpected content.
    #[error("{} does not contain {expected}", path.display())]
    Content {
        /// The file's path.
        path: PathBuf,
        /// The missing value.
        expected: &'static str,
    },
}

/// The node description for a session. The caller adds the addresses.
///
/// `hostname` overrides the kernel's. The board's model is added to `labels` as `board.model`,
/// unless that is already set.
pub fn description(
    sources: &Sources,
    hostname: Option<&str>,
    engine_version: &str,
    mut labels: Labels,
) -> Result<NodeDescription, ReadHostError> {
    if let Some(model) = model(sources) {
        labels.entry(MODEL_LABEL.to_owned()).or_insert(model);
    }
    let hostname = match hostname {
        Some(hostname) => hostname.to_owned(),
        None => self::hostname(sources)?,
    };
    Ok(NodeDescription {
        hostname,
        platform: platform(),
        resources: resources(sources)?,
        engine_version: engine_version.to_owned(),
        engine_labels: labels,
        addresses: Vec::new(),
        networks: Vec::new(),
        capabilities: SchemaCapabilities::own().clone(),
        tunnel_key: None,
        authority: None,
        devices: Vec::new(),
        is_witness: false,
        gateways: Vec::new(),
    })
}

/// The kernel's host name.
pub fn hostname(sources: &Sources) -> Result<String, ReadHostError> {
    Ok(read(&sources.proc.join("sys/kernel/hostname"))?.trim().to_owned())
}

/// The kernel's random ID for this boot.
pub fn boot_id(sources: &Sources) -> Result<String, ReadHostError> {
    Ok(read(&sources.proc.join("sys/kernel/random/boot_id"))?.trim().to_owned())
}

/// How long the machine has been up.
pub fn uptime(sources: &Sources) -> Result<Duration, ReadHostError> {
    let path = sources.proc.join("uptime");
    let seconds = read(&path)?.split_ascii_whitespace().next().and_then(|field| field.parse().ok());
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or(ReadHostError::Content { path, expected: "the uptime" })
}

/// The OCI names of the operating system and architecture that this binary was built for.
pub fn platform() -> Platform {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    };
    Platform { os: std::env::consts::OS.to_owned(), architecture: architecture.to_owned() }
}

/// The CPU count and total memory.
pub fn resources(sources: &Sources) -> Result<Resources, ReadHostError> {
    let path = sources.proc.join("stat");
    let cpus = read(&path)?
        .lines()
        .filter_map(|line| line.strip_prefix("cpu"))
        .filter(|rest| rest.starts_with(|digit: char| digit.is_ascii_digit()))
        .count();
    let nano_cpus = u64::try_from(cpus).unwrap_or(u64::MAX).saturating_mul(1_000_000_000);
    if nano_cpus == 0 {
        return Err(ReadHostError::Content { path, expected: "the number of CPUs" });
    }
    let path = sources.proc.join("meminfo");
    let memory_bytes = kibibytes(&read(&path)?, "MemTotal:")
        .ok_or(ReadHostError::Content { path, expected: "the total memory" })?;
    Ok(Resources { nano_cpus, memory_bytes })
}

/// The board's model (`Raspberry Pi 4 Model B Rev 1.4`), from the device tree or the BIOS.
pub fn model(sources: &Sources) -> Option<String> {
    let paths =
        [sources.proc.join("device-tree/model"), sources.sys.join("class/dmi/id/product_name")];
    paths.iter().find_map(|path| text(path))
}

/// The board's serial number, from the device tree or the BIOS.
pub fn serial(sources: &Sources) -> Option<String> {
    text(&sources.proc.join("device-tree/serial-number"))
        .or_else(|| text(&sources.sys.join("class/dmi/id/product_serial")))
}

/// The value of a line of `/proc/meminfo`, in bytes.
pub(crate) fn kibibytes(meminfo: &str, key: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = value.split_ascii_whitespace().next()?.parse().ok()?;
    number.checked_mul(1024)
}

pub(crate) fn text(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let text = text.trim_matches(|character: char| character == '\0' || character.is_whitespace());
    (!text.is_empty()).then(|| text.to_owned())
}

fn read(path: &Path) -> Result<String, ReadHostError> {
    fs::read_to_string(path).map_err(|source| ReadHostError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
pub(crate) mod tests;

//! Mounts of a container.

use std::collections::BTreeMap;

use bramble_cluster::{
    DIRECTORY_LABEL, Mount as ClusterMount, MountKind, Propagation, SUBPATH_LABEL,
};
use serde::{Deserialize, Serialize};

use crate::{
    enum_names::{docker_name, parse_enum},
    json::{Driver, InvalidField, amount, integer, is_default, nullable},
};

/// A mount in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    /// `bind`, `volume` or `tmpfs`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// A path on the node, or a volume name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether it is read-only.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The options of a bind mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_options: Option<BindOptions>,
    /// The options of a volume mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_options: Option<VolumeOptions>,
    /// The options of a tmpfs mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tmpfs_options: Option<TmpfsOptions>,
}

/// The options of a bind mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindOptions {
    /// `rprivate`, `rslave` or `rshared`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub propagation: String,
}

/// The options of a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    /// Whether a new volume starts without the image's files.
    #[serde(skip_serializing_if = "is_default")]
    pub no_copy: bool,
    /// Labels on a new volume.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The driver, which must be `local`, and its options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver_config: Option<Driver>,
    /// The path inside the volume to mount.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subpath: String,
}

/// The options of a tmpfs mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TmpfsOptions {
    /// The size limit in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub size_bytes: i64,
    /// Permission bits.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: u32,
    /// Further options, each a name or a name and a value.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub options: Vec<Vec<String>>,
}

impl Mount {
    /// Converts from the cluster's type.
    pub fn from_cluster(mount: &ClusterMount) -> Self {
        let base =
            Self { target: mount.target.clone(), read_only: mount.is_read_only, ..Self::default() };
        match &mount.kind {
            MountKind::Bind { source, propagation } => {
                let options = BindOptions { propagation: docker_name(*propagation).to_owned() };
                let is_set = *propagation != Propagation::default();
                Self {
                    kind: "bind".to_owned(),
                    source: source.clone(),
                    bind_options: is_set.then_some(options),
                    ..base
                }
            }
            MountKind::Volume { name, labels, no_copy, options } => {
                let (no_copy, labels) = (*no_copy, labels.clone());
                let driver = Driver { name: "local".to_owned(), options: options.clone() };
                let driver_config = (!options.is_empty()).then_some(driver);
                let subpath =
                    labels.get(SUBPATH_LABEL).filter(|_| !labels.contains_key(DIRECTORY_LABEL));
                let options = VolumeOptions {
                    subpath: subpath.cloned().unwrap_or_default(),
                    no_copy,
                    labels,
                    driver_config,
                };
                Self {
                    kind: "volume".to_owned(),
                    source: name.clone(),
                    volume_options: (!is_default(&options)).then_some(options),
                    ..base
                }
            }
            MountKind::Tmpfs { size_bytes, mode, options } => {
                let options =
                    options.iter().map(|it| it.split('=').map(str::to_owned).collect()).collect();
                let options =
                    TmpfsOptions { size_bytes: integer(*size_bytes), mode: *mode, options };
                Self {
                    kind: "tmpfs".to_owned(),
                    tmpfs_options: (!is_default(&options)).then_some(options),
                    ..base
                }
            }
        }
    }

    /// Converts to the cluster's type. `field` is its path in the request.
    pub fn into_cluster(self, field: &str) -> Result<ClusterMount, InvalidField> {
        if !self.target.starts_with('/') {
            let reason = format!("`{}` is not an absolute path", self.target);
            return Err(InvalidField::new(format!("{field}.Target"), reason));
        }
        if self.kind != "bind" && self.bind_options.as_ref().is_some_and(|it| !is_default(it)) {
            let reason = "allowed only for bind mounts";
            return Err(InvalidField::new(format!("{field}.BindOptions"), reason));
        }
        let kind = match self.kind.as_str() {
            "bind" if self.source.starts_with('/') => {
                let requested = self.bind_options.unwrap_or_default().propagation;
                // Bind mounts are always recursive, so use the recursive form.
                let requested = match requested.as_str() {
                    "private" | "slave" | "shared" => format!("r{requested}"),
                    _ => requested,
                };
                let field = format!("{field}.BindOptions.Propagation");
                let propagation = parse_enum(&field, &requested)?;
                MountKind::Bind { source: self.source, propagation }
            }
            "bind" => {
                let reason = format!("`{}` is not an absolute path on the node", self.source);
                return Err(InvalidField::new(format!("{field}.Source"), reason));
            }
            "volume" => {
                let mut options = self.volume_options.unwrap_or_default();
                if !options.subpath.is_empty() {
                    options.labels.insert(SUBPATH_LABEL.to_owned(), options.subpath);
                }
                let driver = options.driver_config.unwrap_or_default();
                if !matches!(driver.name.as_str(), "" | "local") {
                    let reason = "only `local` is supported";
                    return Err(InvalidField::new(
                        format!("{field}.VolumeOptions.DriverConfig"),
                        reason,
                    ));
                }
                MountKind::Volume {
                    name: self.source,
                    labels: options.labels,
                    no_copy: options.no_copy,
                    options: driver.options,
                }
            }
            "tmpfs" if !self.source.is_empty() => {
                return Err(InvalidField::new(
                    format!("{field}.Source"),
                    "must be empty for a tmpfs mount",
                ));
            }
            "tmpfs" => {
                let options = self.tmpfs_options.unwrap_or_default();
                let size = format!("{field}.TmpfsOptions.SizeBytes");
                MountKind::Tmpfs {
                    size_bytes: amount(&size, options.size_bytes)?,
                    mode: options.mode,
                    options: options.options.iter().map(|option| option.join("=")).collect(),
                }
            }
            other => {
                let reason = format!("`{other}` is not one of bind, volume, tmpfs");
                return Err(InvalidField::new(format!("{field}.Type"), reason));
            }
        };
        Ok(ClusterMount { kind, target: self.target, is_read_only: self.read_only })
    }
}

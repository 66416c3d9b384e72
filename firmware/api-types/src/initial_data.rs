//! Data that is supplied to a stack's volumes before their first use.

use serde::{Deserialize, Serialize};

use crate::service::ServiceSpec;

/// The label of a volume that was created from supplied data. Its value is the upload's `origin`.
pub const SUPPLIED_LABEL: &str = "bramble.supplied";

/// The body of `POST /bramble/stacks/{name}/data-plan`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataRequest {
    /// The services, with the mounts of their layout.
    pub services: Vec<ServiceSpec>,
    /// The node that the user has chosen.
    pub node: Option<String>,
    /// The CPU architecture to prefer, by its OCI name.
    pub architecture: String,
}

/// The response to a [`DataRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DataPlan {
    /// The node for all new volumes.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// Its hostname.
    pub hostname: String,
    /// Its CPU architecture.
    pub architecture: String,
    /// The free bytes on its data disk.
    pub free: u64,
    /// The volumes and bind mounts that hold data.
    pub volumes: Vec<DataVolume>,
}

/// A volume or bind mount of a stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DataVolume {
    /// Its name, or the source of a bind mount.
    pub volume: String,
    /// Where it is mounted.
    pub mounts: Vec<DataMount>,
    /// The new trusted proxies, in the same format. Earlier releases reject this key.
    #[serde(rename = "NodeID")]
    pub node: String,
    /// That node's hostname.
    pub hostname: String,
    /// The file's name, if it stands for a single file.
    pub file: Option<String>,
    /// Whether it accepts data.
    pub state: DataState,
    /// The reason, if it does not accept data.
    pub reason: String,
    /// The value of its [`SUPPLIED_LABEL`].
    pub origin: Option<String>,
    /// The path and query to which to `PUT` its data, if it accepts any.
    pub upload: String,
}

/// A mount of a [`DataVolume`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct DataMount {
    /// The service's name in the Compose file.
    pub service: String,
    /// The replica, if each has its own volume.
    pub slot: Option<u64>,
    /// The path in the container.
    pub target: String,
    /// The part of the volume that is mounted; empty for all of it.
    pub subpath: String,
}

/// Whether a [`DataVolume`] accepts data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum DataState {
    /// It is missing or empty.
    #[default]
    New,
    /// It has supplied data that no container has used, which an upload replaces.
    Supplied,
    /// It has other data.
    Exists,
    /// It is not a plain volume.
    Unsupported,
}

/// The response to `PUT /bramble/volumes/{name}/initial-data`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SuppliedData {
    /// The number of entries in the volume, other than directories.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The CRC-32 of the request's body, in hexadecimal.
    pub checksum: String,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

impl DataPlan {
    /// The volume that a replica has at `target`, and that mount.
    pub fn find(
        &self,
        service: &str,
        slot: u64,
        target: &str,
    ) -> Option<(&DataVolume, &DataMount)> {
        let mut mounts =
            self.volumes.iter().flat_map(|it| it.mounts.iter().map(move |mount| (it, mount)));
        mounts.find(|(_, mount)| {
            mount.service == service
                && mount.slot.is_none_or(|own| own == slot)
                && mount.target.trim_end_matches('/') == target.trim_end_matches('/')
        })
    }
}

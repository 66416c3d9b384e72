//! Volumes as Docker writes them.

use std::{collections::BTreeMap, path::PathBuf};

use bramble_api_types::json::{nullable, rfc3339};
use serde::{Deserialize, Serialize};

/// A volume as `docker volume inspect` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Volume {
    /// When it was created.
    pub(crate) created_at: String,
    /// Always `local`.
    pub(crate) driver: String,
    /// Labels.
    pub(crate) labels: Option<BTreeMap<String, String>>,
    /// Where its files are on the board.
    pub(crate) mountpoint: PathBuf,
    /// Its name.
    pub(crate) name: String,
    /// What is mounted there.
    pub(crate) options: Option<BTreeMap<String, String>>,
    /// Always `local`: each board has its own.
    pub(crate) scope: String,
    /// How large it is, if that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) usage_data: Option<UsageData>,
}

/// How large a volume is, and who uses it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct UsageData {
    /// How many containers do.
    pub(crate) ref_count: usize,
    /// In bytes; -1 if it is a mount of something else.
    pub(crate) size: i64,
}

/// What a list of volumes answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct VolumeList {
    /// The volumes.
    pub(crate) volumes: Vec<Volume>,
    /// There are none.
    pub(crate) warnings: Option<Vec<String>>,
}

/// What a volume is created from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NewVolume {
    /// Its name; without one it gets one.
    #[serde(deserialize_with = "nullable")]
    pub(crate) name: String,
    /// What makes it.
    #[serde(deserialize_with = "nullable")]
    pub(crate) driver: String,
    /// What is to be mounted there.
    #[serde(deserialize_with = "nullable")]
    pub(crate) driver_opts: BTreeMap<String, String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub(crate) labels: BTreeMap<String, String>,
}

/// What removing all unused volumes answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct VolumesPruned {
    /// The names of those that are gone.
    pub(crate) volumes_deleted: Vec<String>,
    /// Bytes that were theirs.
    pub(crate) space_reclaimed: u64,
}

impl Volume {
    /// As Docker writes it, but for a password among the options.
    pub(super) fn of(mut volume: bramble_containers::Volume) -> Self {
        if let Some(options) = volume.options.get_mut("o") {
            let hidden = options.split(',').map(|option| match option.split_once('=') {
                Some((name @ ("password" | "pass"), _)) => format!("{name}=********"),
                _ => option.to_owned(),
            });
            *options = hidden.collect::<Vec<_>>().join(",");
        }
        let written = |all: BTreeMap<String, String>| (!all.is_empty()).then_some(all);
        Self {
            created_at: rfc3339(volume.created_at),
            driver: super::DRIVER.to_owned(),
            labels: written(volume.labels),
            mountpoint: volume.path,
            name: volume.name,
            options: written(volume.options),
            scope: "local".to_owned(),
            usage_data: None,
        }
    }
}

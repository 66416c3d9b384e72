//! A container and all that is kept of it.

use std::collections::BTreeMap;

use bramble_cluster::{ContainerId, Digest, Labels, Mount, MountKind, Propagation, Timestamp};
use bramble_containers::ANONYMOUS_LABEL;
use bramble_planner::restart::RestartRule;
use bramble_workload::{Config, HostConfig};
use serde::{Deserialize, Serialize};

use crate::{endpoint::Endpoint, id::Id};

/// A container of this board.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Container {
    /// Which.
    pub id: Id,
    /// Its name, without Docker's slash.
    pub name: String,
    /// When it was made.
    pub created_at: Timestamp,
    /// The image that it stands on.
    #[serde(with = "text")]
    pub image: Digest,
    /// What Docker calls that image's id.
    #[serde(with = "text")]
    pub image_id: Digest,
    /// What it runs: what was asked for, and what its image says where nothing was.
    pub config: Config,
    /// What it may have of its board.
    pub host: HostConfig,
    /// Its places on networks, by their names.
    pub endpoints: BTreeMap<String, Endpoint>,
    /// What is mounted into it.
    pub mounts: Vec<MountPoint>,
    /// What has become of it.
    pub state: State,
}

/// Something mounted into a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPoint {
    /// What it is.
    pub kind: MountType,
    /// A path of the board, or a volume's name.
    pub source: String,
    /// Where in the container.
    pub target: String,
    /// Whether it cannot be written.
    pub is_read_only: bool,
    /// Who sees what is mounted below a path of the board later.
    #[serde(default)]
    pub propagation: Propagation,
    /// The options as they were asked for.
    pub mode: String,
    /// Whether the path is made if it is not there.
    pub is_made: bool,
    /// Whether the volume was made for this container, without a name.
    pub is_anonymous: bool,
    /// Whether the image's files at the target are left out of a new volume.
    pub is_not_filled: bool,
    /// The volume's labels if it is made.
    pub labels: BTreeMap<String, String>,
    /// Bytes of memory; 0 is half of the board's.
    pub size_bytes: u64,
    /// Permission bits of memory; 0 is the usual.
    pub permissions: u32,
    /// What the volume is a mount of if it is made: the options of Docker's `local` driver.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// What is mounted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountType {
    /// A path of the board.
    Bind,
    /// A volume.
    #[default]
    Volume,
    /// Memory.
    Tmpfs,
}

/// What has become of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Where it is.
    pub phase: Phase,
    /// Whether it is stopped where it is.
    pub is_paused: bool,
    /// The keeper's name for the run under way, or else for the next.
    #[serde(with = "text")]
    pub run: ContainerId,
    /// The number of its first process while it runs.
    pub pid: u32,
    /// How its last run ended.
    pub exit_code: i32,
    /// Whether the kernel killed a process of it for want of memory.
    pub is_out_of_memory: bool,
    /// Why it could not be started, if so.
    pub error: String,
    /// When its last run began.
    pub started_at: Option<Timestamp>,
    /// When its last run ended.
    pub finished_at: Option<Timestamp>,
    /// Whether somebody asked it to end.
    pub was_stopped: bool,
    /// Whether it stays though it was to go with its end: it starts again at once.
    #[serde(skip)]
    pub(crate) is_kept: bool,
    /// How often it ran again by itself since somebody started it.
    pub restarts: u32,
    /// How long it waits, or waited last, before it runs again, in milliseconds.
    pub restart_delay: u64,
}

/// Where a container is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It never ran.
    #[default]
    Created,
    /// It runs.
    Running,
    /// It ended and will run again by itself.
    Restarting,
    /// It ended.
    Exited,
}

impl State {
    /// Docker's name for the state.
    pub fn status(&self) -> &'static str {
        match self.phase {
            Phase::Created => "created",
            Phase::Running if self.is_paused => "paused",
            Phase::Running => "running",
            Phase::Restarting => "restarting",
            Phase::Exited => "exited",
        }
    }
}

impl MountPoint {
    pub(crate) fn to_mount(&self) -> Mount {
        let kind = match self.kind {
            MountType::Bind => {
                MountKind::Bind { source: self.source.clone(), propagation: self.propagation }
            }
            MountType::Volume => MountKind::Volume {
                name: self.source.clone(),
                labels: self.volume_labels(),
                is_not_filled: self.is_not_filled,
                options: self.options.clone(),
            },
            MountType::Tmpfs => MountKind::Tmpfs {
                size_bytes: self.size_bytes,
                mode: self.permissions,
                options: self.tmpfs_options(),
            },
        };
        Mount { kind, target: self.target.clone(), is_read_only: self.is_read_only }
    }

    pub(crate) fn volume_labels(&self) -> Labels {
        let mut labels = self.labels.clone();
        if self.is_anonymous {
            labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
        }
        labels
    }
}

impl Container {
    /// Whether it runs now.
    pub fn is_running(&self) -> bool {
        self.state.phase == Phase::Running
    }

    /// When it runs again by itself. What cannot be read was refused when it was made.
    pub(crate) fn restart_rule(&self) -> RestartRule {
        let policy = &self.host.restart_policy;
        match policy.name.as_str() {
            "always" => RestartRule::Always,
            "unless-stopped" => RestartRule::UnlessStopped,
            "on-failure" => RestartRule::OnFailure(policy.maximum_retry_count),
            _ => RestartRule::No,
        }
    }
}

/// Ids and digests as people write them.
mod text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

//! Off-site backups: their settings and the outcome of the last attempt.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::{
    BackupHistory, ImageName, Labels, Rejection, Schedule, TIME_ZONE_LABEL, Timestamp, Version,
    VolumeId, format,
};

const DEFAULT_IMAGE: &str =
    "restic/restic:0.18.1@sha256:39d9072fb5651c80d75c7a811612eb60b4c06b32ffe87c2e9f3c7222e1797e76";
/// A local path is missing on purpose: it would disappear with the container.
const BACKENDS: [&str; 8] = ["s3", "sftp", "rest", "b2", "azure", "gs", "swift", "rclone"];
/// Key derivation alone takes up to 60 MiB.
const MEMORY_MIN: u64 = 128 << 20;
const SETTINGS_BYTES: usize = 128 << 10;
const KEEP_MAX: u32 = 1_000;
/// Shorter values are options, and redacting them would garble messages.
const SECRET_BYTES_MIN: usize = 6;

/// The off-site backups of a cluster that has them enabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsite {
    /// The settings.
    pub settings: OffsiteSettings,
    /// The entry that set them.
    pub version: Version,
    /// The entry that last requested a backup outside the schedule.
    pub requested: Version,
    /// The last attempt.
    pub report: OffsiteReport,
}

/// What to back up, when and where to. The HTTP API uses the same fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OffsiteSettings {
    /// The repository.
    pub repository: OffsiteRepository,
    /// A cron schedule.
    pub schedule: String,
    /// The schedule's time zone; empty for the cluster's.
    pub time_zone: String,
    /// How many of the newest backups to keep.
    pub keep: u32,
    /// For how many weeks to keep the last backup as well.
    pub keep_weekly: u32,
    /// Whether the cluster must never delete from the repository.
    pub append_only: bool,
    /// How long a service may be paused.
    pub max_pause_seconds: u64,
    /// The volume names and bind sources to leave out.
    pub exclude: BTreeSet<String>,
}

/// A restic repository and everything needed to open it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OffsiteRepository {
    /// The address in restic's syntax. It may contain a password.
    pub address: String,
    /// The recovery key, which is the repository's password.
    pub recovery_key: String,
    /// Environment variables for restic, such as the backend's credentials.
    pub environment: Labels,
    /// The private key for SFTP.
    pub ssh_key: String,
    /// The SFTP server's public keys, in OpenSSH's format.
    pub known_hosts: String,
    /// The certificate authority of an HTTPS server, in PEM format.
    pub ca_certificate: String,
    /// The image with restic; empty is the release's default.
    pub image: String,
    /// The memory limit of its container.
    pub memory_bytes: u64,
}

/// The outcome of off-site backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteReport {
    /// [`Offsite::requested`] when the last attempt started.
    pub answered: Version,
    /// The last attempt and the last success, whose `file` is the backup's ID.
    pub history: BackupHistory,
    /// The warnings of the last successful backup.
    pub warnings: Vec<String>,
    /// The volumes in that backup, and when the data of each was read.
    pub volumes: BTreeMap<VolumeId, Timestamp>,
}

/// A change to the off-site backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsiteCommand {
    /// Stops them and forgets the credentials.
    Disable,
    /// Replaces the settings and requests a backup.
    Enable(Box<OffsiteSettings>),
    /// Requests a backup.
    Request,
    /// Records an attempt.
    Report {
        /// The version of the settings that it used.
        version: Version,
        /// Its outcome.
        report: Box<OffsiteReport>,
    },
}

impl OffsiteSettings {
    /// Parses the schedule. `zones` is the cluster's [`crate::settings::Settings::zone_history`].
    pub fn parse_schedule(&self, zones: &str) -> Result<Schedule, Rejection> {
        let labels = [("schedule", &self.schedule), (TIME_ZONE_LABEL, &self.time_zone)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.clone())).into();
        Schedule::with_default_zone(&labels, "schedule", zones)?
            .ok_or_else(|| Rejection::invalid("schedule", "it is missing"))
    }

    /// Checks the settings before they are proposed.
    pub fn validate(&self) -> Result<(), Rejection> {
        self.repository.validate()?;
        self.parse_schedule("")?;
        if !(1..=KEEP_MAX).contains(&self.keep) || self.keep_weekly > KEEP_MAX {
            return Err(Rejection::invalid("retention", format!("keep 1 to {KEEP_MAX} backups")));
        }
        if !(1..=86_400).contains(&self.max_pause_seconds) {
            return Err(Rejection::invalid("maximum pause", "expected 1s to 24h"));
        }
        if format::encode(self).len() > SETTINGS_BYTES {
            let reason = format!("they exceed {SETTINGS_BYTES} bytes");
            return Err(Rejection::invalid("settings", reason));
        }
        Ok(())
    }
}

impl OffsiteRepository {
    /// The image to run.
    pub fn image_name(&self) -> &str {
        if self.image.is_empty() { DEFAULT_IMAGE } else { &self.image }
    }

    /// Checks what can be checked without connecting. Errors quote no value.
    pub fn validate(&self) -> Result<(), Rejection> {
        let (backend, location) = self.address.split_once(':').unwrap_or_default();
        let is_set = |name: &str| self.environment.get(name).is_some_and(|it| !it.is_empty());
        let is_invalid = |(name, value): (&String, &String)| {
            name.is_empty() || name.contains(['=', '\0', ' ']) || value.contains('\0')
        };
        let is_reserved = |name: &String| {
            name.starts_with("RESTIC_PASSWORD") || name.starts_with("RESTIC_REPOSITORY")
        };
        let reason = if !BACKENDS.contains(&backend)
            || location.is_empty()
            || location.contains(char::is_control)
        {
            "expected a remote address, such as s3:HOST/BUCKET, sftp:USER@HOST:PATH or rest:URL"
        } else if self.recovery_key.is_empty() {
            "the recovery key is missing"
        } else if backend == "sftp" && (self.ssh_key.is_empty() || self.known_hosts.is_empty()) {
            "SFTP needs --ssh-key and --known-hosts"
        } else if backend == "s3"
            && !(is_set("AWS_ACCESS_KEY_ID") && is_set("AWS_SECRET_ACCESS_KEY"))
        {
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in --env-file"
        } else if backend == "rclone" && self.image_name() == DEFAULT_IMAGE {
            "the default image has no rclone: select one that has with --image"
        } else if backend == "gs"
            && self.image_name() == DEFAULT_IMAGE
            && !is_set("GOOGLE_ACCESS_TOKEN")
        {
            "gs: needs a key file inside --image: use s3:storage.googleapis.com/BUCKET with an HMAC key"
        } else if self.environment.iter().any(is_invalid) {
            "an environment variable is malformed"
        } else if self.environment.keys().any(is_reserved) {
            "Bramble sets RESTIC_REPOSITORY and RESTIC_PASSWORD: remove them from --env-file"
        } else if self.image_name().parse::<ImageName>().is_err() {
            "the image name is malformed"
        } else if self.memory_bytes < MEMORY_MIN {
            "restic needs at least 128 MiB of memory"
        } else {
            return Ok(());
        };
        Err(Rejection::invalid("repository", reason))
    }

    /// The address without its password.
    pub fn public_address(&self) -> String {
        self.without_url_password(&self.address)
    }

    /// Removes the credentials from a message.
    pub fn redact(&self, text: &str) -> String {
        let secrets = self.environment.values().chain([&self.recovery_key]);
        let secrets = secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        secrets.fold(self.without_url_password(text), |text, it| text.replace(it.as_str(), "***"))
    }

    fn without_url_password(&self, text: &str) -> String {
        let login = self.address.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        match login.and_then(|(login, _)| login.split_once(':')) {
            Some((_, password)) => text.replace(&format!(":{password}@"), ":***@"),
            None => text.to_owned(),
        }
    }
}

impl fmt::Debug for OffsiteRepository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "OffsiteRepository({})", self.public_address())
    }
}

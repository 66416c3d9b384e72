//! The stack `shop`, and the edits that its Compose file goes through.

use std::collections::BTreeMap;

use bramble_cluster::BackupFormat;
use serde_json::{Value, json};

use super::mailbox;

/// The volumes' names, by [`super::model::Volume`].
pub(super) const VOLUMES: [&str; 2] = ["shop.pgdata", "shop_uploads"];
/// The node that stores the backups.
pub(super) const TARGET: u8 = 1;
/// How many backups [`Storage::Expiring`] keeps.
pub(super) const KEEP: usize = 4;

pub(super) const DATABASE_MOUNT: &str = "/var/lib/postgresql/data";

/// A second stack, which mounts the uploads.
pub(super) struct Gallery {
    pub(super) is_writer: bool,
    pub(super) backup: Option<GalleryBackup>,
}

#[derive(Clone)]
pub(super) struct GalleryBackup {
    pub(super) name: String,
    pub(super) step: usize,
}

/// The properties that stay the same throughout a sequence.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    /// The database has the manual's dump labels.
    pub(super) has_dumps: bool,
    /// The database also mounts the uploads, read-only.
    pub(super) is_shared: bool,
    pub(super) storage: Storage,
}

/// How the target stores backups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Archives,
    Repositories,
    /// In repositories, with a retention that a sequence exceeds.
    Expiring,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Revision {
    /// Every service has this number in its environment.
    pub(super) edition: usize,
    /// The name of the database service.
    pub(super) database: &'static str,
    pub(super) has_database: bool,
    pub(super) has_worker: bool,
    /// The database delays its shutdown, so it outlives a successor that does not wait for it.
    pub(super) stops_slowly: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stack {
    Removed,
    Stopped(Revision),
    Running(Revision),
}

impl Storage {
    pub(super) const ALL: [Self; 3] = [Self::Archives, Self::Repositories, Self::Expiring];

    /// Its name in a sequence.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Archives => "archives",
            Self::Repositories => "repositories",
            Self::Expiring => "expiring",
        }
    }

    pub(super) fn format(self) -> BackupFormat {
        if self == Self::Archives { BackupFormat::Archive } else { BackupFormat::Repository }
    }

    fn labels(self) -> Value {
        let keep = if self == Self::Expiring { KEEP } else { 1_000 };
        let mut labels = json!({
            "bramble.backup": "@yearly",
            "bramble.backup.to": format!("board{TARGET}/backups:"),
            "bramble.backup.keep": keep.to_string(),
        });
        if self != Self::Archives {
            labels["bramble.backup.format"] = json!("repository");
        }
        labels
    }
}

impl Stack {
    pub(super) fn revision(self) -> Option<Revision> {
        match self {
            Self::Removed => None,
            Self::Stopped(revision) | Self::Running(revision) => Some(revision),
        }
    }

    /// The revision, if it mounts both volumes.
    pub(super) fn complete(self) -> Option<Revision> {
        self.revision().filter(|revision| revision.has_database)
    }

    /// The revision, if the application accepts uploads.
    pub(super) fn serving(self) -> Option<Revision> {
        self.complete().filter(|_| !self.is_stopped())
    }

    pub(super) fn is_stopped(self) -> bool {
        matches!(self, Self::Stopped(_))
    }

    /// The edition of each service.
    pub(super) fn services(self) -> BTreeMap<String, usize> {
        let Some(revision) = self.revision() else { return BTreeMap::new() };
        let database = revision.has_database.then_some(revision.database);
        let names = [Some("app"), database, revision.has_worker.then_some("worker")];
        names.iter().flatten().map(|name| (format!("shop_{name}"), revision.edition)).collect()
    }
}

impl Revision {
    pub(super) const FIRST: Self = Self {
        edition: 0,
        database: "db",
        has_database: true,
        has_worker: true,
        stops_slowly: false,
    };

    /// The Compose file. JSON is valid YAML.
    pub(super) fn compose(self, layout: Layout) -> Value {
        let mut services = json!({ "app": self.service(layout, "app", &["uploads:/uploads"]) });
        services["app"]["environment"]["PGHOST"] = json!(self.database);
        services["app"]["ports"] = json!(["8080:8000"]);
        if self.has_worker {
            services["worker"] = self.worker(layout);
        }
        if self.has_database {
            let data = format!("./pgdata:{DATABASE_MOUNT}");
            let mut mounts = vec![data.as_str()];
            mounts.extend(layout.is_shared.then_some("uploads:/import:ro"));
            let database = &mut services[self.database];
            *database = self.service(layout, "postgres", &mounts);
            database["deploy"]["update_config"]["order"] = json!("start-first");
            if self.stops_slowly {
                let script = "trap 'sleep 1.5; kill -INT $$!; wait' INT; /entrypoint & wait";
                database["command"] = json!(["sh", "-c", script]);
            }
            if layout.has_dumps {
                let labels = &mut database["deploy"]["labels"];
                labels["bramble.backup.command"] = json!("pg_dumpall --clean -U postgres");
                labels["bramble.backup.restore"] = json!("psql -U postgres");
            }
        }
        json!({ "services": services, "volumes": { "uploads": {} } })
    }

    pub(super) fn worker(self, layout: Layout) -> Value {
        let mut worker = self.service(layout, "app", &["uploads:/uploads"]);
        worker["command"] = json!(["app", "work"]);
        worker["environment"]["MAILBOX"] = json!(mailbox::ADDRESS);
        worker
    }

    fn service(self, layout: Layout, image: &str, mounts: &[&str]) -> Value {
        json!({
            "image": image,
            "environment": { "EDITION": self.edition.to_string() },
            "volumes": mounts,
            "restart": "unless-stopped",
            "stop_grace_period": "2s",
            "deploy": {
                "update_config": { "monitor": "100ms" },
                "labels": layout.storage.labels(),
            },
        })
    }
}

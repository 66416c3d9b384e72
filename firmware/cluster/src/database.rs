//! Recognizes database servers, and the changes after which they may not find or open their files.
//!
//! The catalogue and stack updates share this check. It is not in the planner, which the catalogue
//! may not import.

use std::path::Path;

const POSTGRES: &str = "postgres";
const DEFAULT_PGDATA: &str = "/var/lib/postgresql/data";

const ENGINES: &[Engine] = &[
    Engine::new(
        &[
            POSTGRES,
            "postgresql",
            "postgis",
            "pgvector",
            "pgvecto-rs",
            "vchord-postgres",
            "paradedb",
            "timescaledb",
            "timescaledb-ha",
        ],
        1,
        Some("PG_MAJOR"),
    ),
    Engine::new(&["mariadb"], 2, Some("MARIADB_VERSION")),
    Engine::new(&["mysql", "mysql-server", "percona"], 2, Some("MYSQL_VERSION")),
    Engine::new(&["mongo", "mongodb", "mongodb-community-server"], 2, Some("MONGO_VERSION")),
    Engine::new(&["meilisearch"], 2, None),
    Engine::new(&["couchdb"], 1, None),
    Engine::new(&["elasticsearch"], 1, None),
    Engine::new(&["influxdb"], 1, Some("INFLUXDB_VERSION")),
    Engine::new(&["neo4j"], 1, None),
    Engine::new(&["opensearch"], 1, None),
];

/// One version of a service that may be a database server.
#[derive(Debug, Clone, Default)]
pub struct Server {
    /// The name of its image, with the digest if that is known.
    pub image: String,
    /// The image's variables, as `NAME=value`.
    pub image_environment: Vec<String>,
    /// The version in the image's labels. It may be that of a base image, so it is the last resort.
    pub labelled_version: Option<String>,
    /// The service's own variables, as `NAME=value`.
    pub environment: Vec<String>,
}

/// Why a database could start without its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hazard {
    /// The engine or its major version changes, or the images do not show that it stays.
    Version {
        /// The current engine and version, such as `postgres 15`.
        from: String,
        /// The new ones.
        to: String,
    },
    /// `PGDATA` changes.
    Directory {
        /// The directory that has the files.
        from: String,
        /// The directory that the server would use.
        to: String,
    },
}

#[derive(PartialEq, Eq)]
struct Engine {
    /// The last parts of its repositories' names. The first is its own name.
    repositories: &'static [&'static str],
    /// How many numbers make a major version.
    numbers: usize,
    /// The variable with its version, in its official image and those derived from it.
    variable: Option<&'static str>,
}

impl Server {
    /// A service of which only the image's name is known.
    pub fn named(image: &str) -> Self {
        Self { image: image.to_owned(), ..Self::default() }
    }

    /// Whether the image is that of a known database.
    pub fn is_database(&self) -> bool {
        self.engine().is_some()
    }

    /// The value of `PGDATA`. Another engine has it only from a shared file of variables.
    pub fn data_directory(&self) -> Option<&str> {
        value(&self.environment, "PGDATA")
            .or_else(|| value(&self.image_environment, "PGDATA"))
            .filter(|_| self.engine().is_none_or(Engine::is_postgres))
    }

    /// The risk of starting `new` on this server's files.
    pub fn hazard(&self, new: &Self) -> Option<Hazard> {
        let is_same_image = self.image.rsplit('@').next() == new.image.rsplit('@').next();
        let major = self.major();
        let keeps_version =
            major.is_some() && major == new.major() && self.engine() == new.engine();
        if self.is_database() && !is_same_image && !keeps_version {
            return Some(Hazard::Version { from: self.describe(), to: new.describe() });
        }
        let default = self.engine().is_some_and(Engine::is_postgres).then_some(DEFAULT_PGDATA);
        let from = self.data_directory().or(default)?;
        let to = new.data_directory().unwrap_or(DEFAULT_PGDATA);
        (Path::new(from) != Path::new(to))
            .then(|| Hazard::Directory { from: from.to_owned(), to: to.to_owned() })
    }

    fn engine(&self) -> Option<&'static Engine> {
        let has = |name: &str| value(&self.image_environment, name).is_some();
        self.named_engine().or_else(|| {
            // Applications set `PG_MAJOR` for PostgreSQL's client too.
            ENGINES.iter().find(|engine| {
                engine.variable.is_some_and(has) && (!engine.is_postgres() || has("PGDATA"))
            })
        })
    }

    fn named_engine(&self) -> Option<&'static Engine> {
        let name = split_image(&self.image).0;
        ENGINES.iter().find(|engine| engine.repositories.contains(&name))
    }

    fn major(&self) -> Option<String> {
        let engine = self.engine()?;
        let declared = engine.variable.and_then(|name| value(&self.image_environment, name));
        let tag = self.named_engine().map(|_| split_image(&self.image).1);
        let versions = [declared, tag, self.labelled_version.as_deref()];
        versions.into_iter().flatten().find_map(|version| engine.major(version))
    }

    fn describe(&self) -> String {
        let name = self
            .engine()
            .map_or_else(|| split_image(&self.image).0, |engine| engine.repositories[0]);
        format!("{name} {}", self.major().as_deref().unwrap_or("of an unknown version"))
    }
}

/// The last part of an image's repository, and its tag.
pub fn split_image(image: &str) -> (&str, &str) {
    let name = image.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or(image);
    name.split_once(':').unwrap_or((name, "latest"))
}

impl Engine {
    const fn new(
        repositories: &'static [&'static str],
        numbers: usize,
        variable: Option<&'static str>,
    ) -> Self {
        Self { repositories, numbers, variable }
    }

    fn is_postgres(&self) -> bool {
        self.repositories.contains(&POSTGRES)
    }

    /// The major version in a tag, or in a package's version such as `1:11.4.2+maria`.
    fn major(&self, text: &str) -> Option<String> {
        let words = text.rsplit(':').next()?.split('-');
        let is_version = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
        // An extension's tag has its own version too: `v0.18.9-pg17`.
        let server = words.clone().filter_map(|word| word.strip_prefix("pg")).find(is_version);
        let first = words.map(|word| word.trim_start_matches('v')).find(is_version);
        let parts = server.or(first)?.split('.').take(self.numbers);
        let numbers = Vec::from_iter(parts.take_while(|part| part.parse::<u32>().is_ok()));
        (!numbers.is_empty()).then(|| numbers.join("."))
    }
}

fn value<'a>(environment: &'a [String], name: &str) -> Option<&'a str> {
    environment.iter().rev().find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses an image's name followed by its variables.
    fn server(text: &str) -> Server {
        let mut words = text.split(' ').map(str::to_owned);
        let image = words.next().unwrap();
        Server { image, image_environment: words.collect(), ..Server::default() }
    }

    #[test]
    fn a_major_version_is_found_in_the_tag_or_the_images_environment() {
        for (old, new, expected) in [
            ("postgres:15", "postgres:17-alpine", "postgres 17"),
            ("postgres@a PG_MAJOR=15", "postgres@b PG_MAJOR=17", "postgres 17"),
            ("db:1 PG_MAJOR=15 PGDATA=/15", "db:2 PG_MAJOR=17 PGDATA=/17", "postgres 17"),
            ("mariadb:11.4", "mariadb:lts MARIADB_VERSION=1:11.8.2+maria", "mariadb 11.8"),
            ("mysql:8.0", "mongo:8.0", "mongo 8.0"),
            ("couchdb@a", "couchdb@b", "couchdb of an unknown version"),
        ] {
            let hazard = server(old).hazard(&server(new));
            assert!(
                matches!(&hazard, Some(Hazard::Version { to, .. }) if to == expected),
                "{new}: {hazard:?}"
            );
        }
    }

    #[test]
    fn compatible_images_and_clients_pass() {
        for (old, new) in [
            ("postgres:16.1", "pgvector/pgvector:0.8.0-pg16"),
            ("postgres@a PG_MAJOR=16", "postgres@b PG_MAJOR=16"),
            ("postgres@a", "postgres:16@a"),
            ("postgres:16.1", "postgres:16.2 PGDATA=/var/lib/postgresql/data/"),
            ("app:1 PG_MAJOR=15", "app:2 PG_MAJOR=17"),
            ("app:1 PGDATA=/data", "app:2 PGDATA=/data"),
            ("app:1 PGDATABASE=one", "app:2 PGDATABASE=two"),
        ] {
            assert_eq!(server(old).hazard(&server(new)), None, "{new}");
        }
        let labelled = |image: &str, version: &str| Server {
            labelled_version: Some(version.to_owned()),
            ..server(image)
        };
        assert_eq!(
            labelled("mariadb@a", "11.4.5-r0").hazard(&labelled("mariadb@b", "11.4.8-r1")),
            None
        );
    }

    #[test]
    fn a_moved_directory_is_found_unless_the_service_overrides_it() {
        let old = server("app:1 PGDATA=/old");
        let mut new = server("app:2 PGDATA=/new");
        let moved = Hazard::Directory { from: "/old".to_owned(), to: "/new".to_owned() };
        assert_eq!(old.hazard(&new), Some(moved));
        new.environment.push("PGDATA=/old".to_owned());
        assert_eq!(old.hazard(&new), None);
    }
}

//! Recognizes database servers, and the versions between which their files are incompatible.

/// The last part of a repository's name, its engine, and how many numbers make a major version.
const ENGINES: &[(&[&str], &str, usize)] = &[
    (
        &["postgres", "postgresql", "postgis", "pgvector", "pgvecto-rs", "vchord-postgres"],
        "postgres",
        1,
    ),
    (&["paradedb", "timescaledb", "timescaledb-ha"], "postgres", 1),
    (&["mariadb"], "mariadb", 2),
    (&["mysql", "mysql-server", "percona"], "mysql", 2),
    (&["mongo", "mongodb", "mongodb-community-server"], "mongo", 2),
    (&["meilisearch"], "meilisearch", 2),
    (&["couchdb"], "couchdb", 1),
    (&["elasticsearch"], "elasticsearch", 1),
    (&["influxdb"], "influxdb", 1),
    (&["neo4j"], "neo4j", 1),
    (&["opensearch"], "opensearch", 1),
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Database {
    engine: &'static str,
    /// Empty if the tag has no version.
    pub(crate) major: Vec<u32>,
}

impl Database {
    pub(crate) fn of(image: &str) -> Option<Self> {
        let (name, tag) = split_image(image);
        let &(_, engine, numbers) = ENGINES.iter().find(|it| it.0.contains(&name))?;
        // An extension's tag has its own version too: `v0.18.9-pg17`.
        let is_version = |it: &&str| it.starts_with(|first: char| first.is_ascii_digit());
        let server = tag.split('-').filter_map(|it| it.strip_prefix("pg")).find(is_version);
        let version =
            server.or_else(|| tag.split('-').map(|it| it.trim_start_matches('v')).find(is_version));
        let parts = version.unwrap_or_default().split('.').take(numbers);
        Some(Self { engine, major: parts.map_while(|it| it.parse().ok()).collect() })
    }
}

/// The last part of an image's repository, and its tag.
pub(crate) fn split_image(image: &str) -> (&str, &str) {
    let name = image.split('@').next().and_then(|it| it.rsplit('/').next()).unwrap_or(image);
    name.split_once(':').unwrap_or((name, "latest"))
}

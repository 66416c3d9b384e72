//! Which service loads a dump, which volumes that changes, and whether the load succeeded.

use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_DUMPS_LABEL, BACKUP_RESTORE_LABEL, ClusterState, DataSource,
    Labels, Service, Slot,
    operation::{RestorePart, RestoreSource},
};

use super::parts::{part_for, slot_volume, users};
use crate::backup::dumped_names;

/// The command in a volume's label, or else in its service's. An empty label turns it off.
pub fn command<'a>(volume: &'a Labels, service: &'a Labels, label: &str) -> Option<&'a str> {
    let text = volume.get(label).or_else(|| service.get(label));
    text.map(String::as_str).filter(|command| !command.is_empty())
}

/// The slot whose container can load a part's dump.
///
/// # Errors
/// If no service with a restore command writes to the volume.
pub fn loader<'a>(
    state: &'a ClusterState,
    part: &RestorePart,
) -> Result<(&'a Service, Slot), String> {
    let (name, users) = (&part.name, users(state, part));
    let can_load = |(service, slot): &&(&Service, Slot)| {
        command(&part.labels, &service.spec.labels, BACKUP_RESTORE_LABEL).is_some()
            && written(state, service, *slot).any(|source| source.name == *name)
    };
    users.iter().find(can_load).copied().ok_or_else(|| match users.is_empty() {
        true => format!(
            "the backup of volume {name} is a dump: deploy the service that loads it first, or use \
             `bramble stack restore`"
        ),
        false => format!(
            "the backup of volume {name} is a dump, and no service that writes to the volume has \
             the label {BACKUP_RESTORE_LABEL}"
        ),
    })
}

/// Names the loader of each dump, and adds the other volumes that hold files of the same database.
/// Loading changes those too, so they must be switched and undone with it.
pub(super) fn assign_loaders(
    state: &ClusterState,
    parts: &mut Vec<RestorePart>,
) -> Result<(), String> {
    for index in 0..parts.len() {
        if !parts[index].source.is_dump() {
            continue;
        }
        let (service, slot) = loader(state, &parts[index])?;
        let loader = Some((service.spec.name.clone(), slot));
        parts[index].loader.clone_from(&loader);
        // A volume with its own command has its own dump.
        let has_own = |part: &RestorePart| part.labels.contains_key(BACKUP_COMMAND_LABEL);
        if has_own(&parts[index]) {
            continue;
        }
        if parts[..index].iter().any(|earlier| earlier.loader == loader && !has_own(earlier)) {
            parts[index].source = RestoreSource::SharedDump;
        }
        for source in written(state, service, slot) {
            let volume = slot_volume(state, service, slot, &source.name);
            let other = part_for(state, &source.name, volume, RestoreSource::SharedDump);
            let holds_database = match service.spec.labels.get(BACKUP_DUMPS_LABEL) {
                Some(_) => dumped_names(state, service, slot).contains(&source.name),
                // A lost volume is never replaced by an empty one on a guess.
                None => other.existing.is_some() && users(state, &other).len() == 1,
            };
            if holds_database
                && !has_own(&other)
                && !parts.iter().any(|known| known.name == other.name)
            {
                parts.push(RestorePart { loader: loader.clone(), ..other });
            }
        }
    }
    Ok(())
}

/// Refuses to empty several volumes for one dump, unless a label says that the dump holds them all.
pub(super) fn check_emptied(state: &ClusterState, parts: &[RestorePart]) -> Result<(), String> {
    let is_guess = |part: &&RestorePart| {
        let service = part.loader.as_ref().and_then(|(name, _)| state.service_by_name(name));
        part.source == RestoreSource::SharedDump
            && service.is_some_and(|service| !service.spec.labels.contains_key(BACKUP_DUMPS_LABEL))
    };
    let Some(guessed) = parts.iter().find(is_guess) else { return Ok(()) };
    let emptied =
        parts.iter().filter(|part| part.loader == guessed.loader && part.existing.is_some());
    let names = Vec::from_iter(emptied.map(|part| part.name.as_str()));
    if names.is_empty() {
        return Ok(());
    }
    Err(format!(
        "--empty would delete the files of {}, which the dump may not contain: list the database's \
         mounts in the label {BACKUP_DUMPS_LABEL}; nothing was changed",
        names.join(" and ")
    ))
}

/// Whether a restore command only puts files in place, as `cat > /data/dump.rdb` does. A running
/// server would overwrite them with its own data when it stops.
pub fn only_writes_files(command: &str) -> bool {
    const PROGRAMS: [&str; 19] = [
        "bunzip2", "cat", "cd", "chmod", "chown", "cp", "dd", "gunzip", "gzip", "mkdir", "mv",
        "rm", "tar", "tee", "unxz", "unzstd", "xz", "zcat", "zstd",
    ];
    let command = command.replace(">&", ">");
    let mut programs =
        command.split(['|', ';', '&', '\n']).flat_map(|part| part.split_whitespace().next());
    programs.all(|program| PROGRAMS.contains(&program)) && !command.contains(['`', '('])
}

fn written<'a>(
    state: &ClusterState,
    service: &'a Service,
    slot: Slot,
) -> impl Iterator<Item = DataSource<'a>> + use<'a> {
    let sources = state.volumes().sources(service, &service.spec.task, slot);
    sources.into_iter().filter(|source| !source.mount.is_read_only)
}

/// Whether a whole dump is of one SQL database that has no table. `pg_dump` without a database name
/// and `sqlite3` with a wrong path write such a dump and exit with 0. A dump of a whole server cannot
/// have missed the data.
pub fn lacks_tables(dump: &[u8]) -> bool {
    const HEADERS: [&str; 5] = [
        "-- PostgreSQL database dump",
        "PGDMP",
        "PRAGMA foreign_keys=OFF;",
        "-- MariaDB dump",
        "-- MySQL dump",
    ];
    const CONTENTS: [&str; 5] =
        [" TABLE ", "COPY ", " INTO ", "BLOB", "-- PostgreSQL database cluster dump"];
    let text = String::from_utf8_lossy(dump);
    text.lines().take(3).any(|line| HEADERS.iter().any(|header| line.starts_with(header)))
        && !CONTENTS.iter().any(|mark| text.contains(mark))
}

/// The classification of a line on a restore command's standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Diagnostic {
    /// A statement failed. `psql` exits with 0 even then.
    Error,
    /// Like [`Self::Error`], but the line quotes the dump, which may hold secrets.
    QuotedError,
    /// A statement failed because the database was already in the requested state.
    Harmless,
    /// Anything else.
    Other,
}

/// Classifies a line.
pub fn diagnose(line: &str) -> Diagnostic {
    if line.starts_with("LINE ") || line.contains("invalid command \\") {
        return Diagnostic::QuotedError;
    }
    let Some((_, message)) = line.trim_end().split_once("ERROR:  ") else {
        let is_error =
            ["ERROR ", "Parse error", "Runtime error"].iter().any(|start| line.starts_with(start))
                || ["FATAL:  ", ": error: "].iter().any(|mark| line.contains(mark));
        return if is_error { Diagnostic::Error } else { Diagnostic::Other };
    };
    // A dump drops objects that an empty database lacks, and creates those that its image has made.
    // If such an object is really needed, the statement that uses it fails in another way as well.
    let is_container =
        ["role ", "database ", "schema "].iter().any(|kind| message.starts_with(kind));
    let is_harmless = message.ends_with(" does not exist")
        || (is_container && message.ends_with(" already exists"))
        || message == "current user cannot be dropped"
        || message.starts_with("unrecognized configuration parameter ")
        || (message.starts_with("role ") && message.contains(" cannot be dropped "));
    if is_harmless { Diagnostic::Harmless } else { Diagnostic::Error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_dump_of_one_database_can_lack_tables() {
        for (dump, expected) in [
            ("--\n-- PostgreSQL database dump\n--\nSET row_security = off;", true),
            ("--\n-- PostgreSQL database dump\n--\nCREATE UNLOGGED TABLE a ();", false),
            ("--\n-- PostgreSQL database cluster dump\n-- PostgreSQL database dump", false),
            ("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCOMMIT;", true),
            ("-- MariaDB dump 10.19\nREPLACE INTO a VALUES (1);", false),
            ("REDIS0011", false),
        ] {
            assert_eq!(lacks_tables(dump.as_bytes()), expected, "{dump}");
        }
    }

    #[test]
    fn a_command_that_reaches_a_server_does_not_only_write_files() {
        for (command, expected) in [
            ("cat > /data/dump.rdb", true),
            ("rm -f /data/*.aof; gunzip > /data/new 2>&1 && mv /data/new /data/dump.rdb", true),
            ("gunzip | psql -U postgres", false),
            ("cat > /tmp/dump && redis-cli --pipe < /tmp/dump", false),
            ("cat > $(psql -Atc 'show data_directory')/dump", false),
        ] {
            assert_eq!(only_writes_files(command), expected, "{command}");
        }
    }

    #[test]
    fn only_errors_that_leave_the_data_correct_are_harmless() {
        for (line, meaning) in [
            ("ERROR:  current user cannot be dropped", Diagnostic::Harmless),
            ("ERROR:  role \"postgres\" already exists", Diagnostic::Harmless),
            ("psql:<stdin>:9: ERROR:  database \"wiki\" does not exist", Diagnostic::Harmless),
            ("ERROR:  database \"wiki\" is being accessed by other users", Diagnostic::Error),
            ("ERROR:  relation \"pages\" already exists", Diagnostic::Error),
            ("ERROR:  duplicate key value violates unique constraint \"k\"", Diagnostic::Error),
            (
                "ERROR:  could not extend file \"base/1\": No space left on device",
                Diagnostic::Error,
            ),
            ("ERROR 1062 (23000) at line 4: Duplicate entry", Diagnostic::Error),
            ("LINE 1: INSERT INTO missing VALUES (1);", Diagnostic::QuotedError),
            ("invalid command \\.", Diagnostic::QuotedError),
            ("NOTICE:  extension \"plpgsql\" already exists, skipping", Diagnostic::Other),
        ] {
            assert_eq!(diagnose(line), meaning, "{line}");
        }
    }
}

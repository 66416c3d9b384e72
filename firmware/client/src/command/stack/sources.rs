//! The files that a stack comes from.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::stack::ResolveImage;
use bramble_compose::{
    Environment, Files, Model, Request, default_files, deploy::load_stack, find_files, load,
    stack::Stack,
};
use clap::Args;

use crate::command::output::warn;

/// Maximum source file size; no secret or config may be larger.
const BYTES_MAX: u64 = 1 << 20;

/// The files of a stack.
#[derive(Debug, Clone, Args)]
pub struct Sources {
    /// Compose file or its directory (`-` for standard input); repeat to merge files in order
    #[arg(short = 'c', short_alias = 'f', long = "compose-file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Enable a Compose profile
    #[arg(long = "profile", value_name = "PROFILE")]
    profiles: Vec<String>,
    /// Read variables from this file instead of `.env`; later files take precedence
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
}

impl Sources {
    /// Loads the stack that the files describe, and prints its warnings.
    pub(super) fn stack(
        &self,
        name: Option<&str>,
        resolve_image: Option<ResolveImage>,
        disk: &Disk,
    ) -> Result<Stack> {
        let name = name.unwrap_or_default();
        let is_file = [".yml", ".yaml"].iter().any(|it| name.to_lowercase().ends_with(it));
        let is_path = name.contains(['/', '\\']) || matches!(name, "." | "..");
        // Otherwise the default Compose file would be deployed under a name made from the path.
        ensure!(
            !(is_file || (is_path && self.files.is_empty())),
            "invalid stack name `{name}`: to select a Compose file or directory, use `-c {name}`"
        );
        let mut stack = load_stack(&self.request(name, disk)?, disk)?;
        stack.resolve_image = resolve_image;
        warn(&std::mem::take(&mut stack.warnings));
        Ok(stack)
    }

    /// Whether `-c` was given, for a command that reads no files otherwise.
    pub(super) fn names_files(&self) -> Result<bool> {
        let has_options = !self.profiles.is_empty() || !self.env_files.is_empty();
        ensure!(!has_options || !self.files.is_empty(), "--profile and --env-file require -c");
        Ok(!self.files.is_empty())
    }

    /// Loads and merges the files.
    pub(super) fn load(&self, disk: &Disk) -> Result<Model> {
        Ok(load(&self.request("", disk)?, disk)?)
    }

    #[cfg(target_os = "linux")]
    pub(super) const fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Uses these Compose files and environment files, unless the user has specified others.
    #[cfg(target_os = "linux")]
    pub(super) fn with_defaults(&self, files: Vec<PathBuf>, env_files: Vec<PathBuf>) -> Self {
        let or = |own: &[PathBuf], default| if own.is_empty() { default } else { own.to_vec() };
        Self {
            files: or(&self.files, files),
            env_files: or(&self.env_files, env_files),
            profiles: self.profiles.clone(),
        }
    }

    pub(super) fn request(&self, name: &str, disk: &Disk) -> Result<Request> {
        let current_dir =
            std::env::current_dir().context("cannot determine the current directory")?;
        let variables =
            std::env::vars_os().map(|(name, it)| (name.into_string(), it.into_string()));
        let environment: Environment =
            variables.filter_map(|(name, it)| name.ok().zip(it.ok())).collect();
        let mut env_files: Vec<_> =
            self.env_files.iter().map(|file| current_dir.join(file)).collect();
        if let Some(list) = environment.get("COMPOSE_ENV_FILES").filter(|_| env_files.is_empty()) {
            env_files.extend(list.split_terminator(',').map(|file| current_dir.join(file)));
        }
        let mut files = Vec::new();
        for file in &self.files {
            let path = std::path::absolute(current_dir.join(file))?;
            match file.as_os_str() == "-" {
                true => files.push(file.clone()),
                false if path.is_dir() => files.extend(default_files(&path, disk)?),
                false => files.push(path),
            }
        }
        if files.is_empty() {
            files = find_files(&current_dir, &env_files, &environment, disk)?;
        }
        // Relative paths start at the first file.
        let is_input = files.iter().any(|file| file.as_os_str() == "-");
        let directory = files[0].parent().filter(|_| !is_input).unwrap_or(&current_dir).to_owned();
        // The `.env` that named files in another directory applies too.
        if self.files.is_empty() && env_files.is_empty() && directory != current_dir {
            env_files.extend(
                [&directory, &current_dir]
                    .map(|it| it.join(".env"))
                    .into_iter()
                    .filter(|it| it.is_file()),
            );
        }
        let (name, profiles) = (name.to_owned(), self.profiles.clone());
        Ok(Request { files, directory, name, environment, env_files, profiles, keeps_paths: false })
    }
}

/// Local file access that records each file's state for change detection.
#[derive(Debug, Default)]
pub(super) struct Disk {
    standard_input: RefCell<Option<Vec<u8>>>,
    seen: RefCell<BTreeMap<PathBuf, FileStamp>>,
}

/// A file's modification time and size; `None` if it is missing.
type FileStamp = Option<(SystemTime, u64)>;

fn file_stamp(path: &Path) -> FileStamp {
    let data = std::fs::metadata(path).ok()?;
    Some((data.modified().ok()?, data.len()))
}

impl Disk {
    /// Records the current state of a file or directory.
    pub(super) fn watch(&self, path: &Path) {
        self.seen.borrow_mut().insert(path.to_owned(), file_stamp(path));
    }

    /// Whether any watched file has changed.
    pub(super) fn has_changed(&self) -> bool {
        self.seen.borrow().iter().any(|(path, before)| file_stamp(path) != *before)
    }

    /// Records the current state of the watched files as the new baseline.
    pub(super) fn reset_baseline(&self) {
        self.seen.borrow_mut().iter_mut().for_each(|(path, before)| *before = file_stamp(path));
    }
}

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path.ends_with("-") {
            // Cache standard input, which may be requested twice.
            let mut known = self.standard_input.borrow_mut();
            if known.is_none() {
                let mut text = Vec::new();
                io::stdin().read_to_end(&mut text)?;
                *known = Some(text);
            }
            return Ok(known.clone().unwrap_or_default());
        }
        // Record the state first, so that a concurrent write is detected later.
        self.watch(path);
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
        match bytes.len() as u64 > BYTES_MAX {
            true => Err(io::Error::new(io::ErrorKind::FileTooLarge, "the file is too large")),
            false => Ok(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn all_stack_sources_are_watched() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let file = |name: &str, text: &str| fs::write(directory.path().join(name), text);
        file(
            "compose.yaml",
            "include: [db.yaml]\nservices: {web: {image: a, secrets: [key]}}\nsecrets: {key: {file: key.txt}}\n",
        )?;
        file("db.yaml", "services: {db: {image: b, env_file: db.env}}\n")?;
        file("db.env", "A=1\n")?;
        file("key.txt", "geheim")?;
        let sources = Sources {
            files: vec![directory.path().to_owned()],
            profiles: Vec::new(),
            env_files: Vec::new(),
        };
        let disk = Disk::default();
        let stack = sources.stack(Some("shop"), None, &disk)?;
        assert_eq!((stack.services.len(), disk.has_changed()), (2, false));
        for (name, text) in [
            ("compose.yaml", "services: [broken"),
            ("db.yaml", ""),
            ("db.env", "A=12\n"),
            ("key.txt", "another"),
            // Missing files are watched too.
            (".env", "B=1\n"),
        ] {
            file(name, text)?;
            assert!(disk.has_changed(), "{name}");
            disk.reset_baseline();
            assert!(!disk.has_changed(), "{name}");
        }
        assert!(sources.stack(Some("shop"), None, &disk).is_err());
        file("compose.yaml", "services: {web: {image: a}}")?;
        assert!(disk.has_changed(), "invalid files are watched too");
        Ok(())
    }

    #[test]
    fn a_directory_without_a_compose_file_is_reported() {
        let sources =
            Sources { files: vec!["/proc".into()], profiles: Vec::new(), env_files: Vec::new() };
        let error = sources.load(&Disk::default()).expect_err("the lookup fails").to_string();
        assert_eq!(error, "no compose.yaml found in /proc: specify a file with -c");
    }
}

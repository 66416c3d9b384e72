//! The files that a stack comes from.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result};
use bramble_compose::{Environment, Files, Model, Request, load, stack, stack::Stack};
use clap::Args;

use crate::command::output::warn;

/// The names of a Compose file, where none is given.
const USUAL: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// Bytes of any file that a stack is made of: no secret or config may have more.
const BYTES: u64 = 1 << 20;

/// The files of a stack.
#[derive(Debug, Clone, Args)]
pub struct Sources {
    /// Compose file or its directory (`-` for standard input); repeat to merge files in order
    #[arg(short = 'c', short_alias = 'f', long = "compose-file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Enable a Compose profile
    #[arg(long = "profile", value_name = "PROFILE")]
    profiles: Vec<String>,
}

impl Sources {
    /// Loads the stack that the files describe, and prints its warnings.
    pub(super) fn stack(&self, name: Option<&str>, disk: &Disk) -> Result<Stack> {
        let (model, request) = self.load(name.unwrap_or_default(), disk)?;
        let mut stack = stack::stack(&model, &request.folder, &request.environment, disk)?;
        warn(&model.warnings);
        warn(&std::mem::take(&mut stack.warnings));
        Ok(stack)
    }

    /// Loads and merges the files.
    pub(super) fn load(&self, name: &str, disk: &Disk) -> Result<(Model, Request)> {
        let here = std::env::current_dir().context("cannot determine the current directory")?;
        let named = if self.files.is_empty() { &[PathBuf::new()][..] } else { &self.files };
        let is_input = named.iter().any(|file| file.as_os_str() == "-");
        let files = named.iter().map(|file| match file.as_os_str() == "-" {
            true => Ok(file.clone()),
            false => usual(&here.join(file)),
        });
        let files = files.collect::<Result<Vec<PathBuf>>>()?;
        // Relative paths begin where the first file is.
        let folder = if is_input { None } else { files[0].parent() };
        let request = Request {
            folder: folder.unwrap_or(&here).to_owned(),
            files,
            name: name.to_owned(),
            environment: std::env::vars().collect::<Environment>(),
            profiles: self.profiles.clone(),
            keeps_paths: false,
        };
        Ok((load(&request, disk)?, request))
    }
}

/// A file, or the Compose file of a folder.
fn usual(path: &Path) -> Result<PathBuf> {
    let path = std::path::absolute(path).with_context(|| format!("{}", path.display()))?;
    if !path.is_dir() {
        return Ok(path);
    }
    let found = USUAL.iter().map(|name| path.join(name)).find(|file| file.exists());
    found.with_context(|| {
        format!("no {} found in {}: specify a file with -c", USUAL[0], path.display())
    })
}

/// The files of this computer; remembers which were read, and how they were then.
#[derive(Debug, Default)]
pub(super) struct Disk {
    standard_input: RefCell<Option<Vec<u8>>>,
    seen: RefCell<BTreeMap<PathBuf, Mark>>,
}

/// What changes with a file: when it was written, and its size. `None` if it is not there.
type Mark = Option<(SystemTime, u64)>;

fn mark(path: &Path) -> Mark {
    let data = std::fs::metadata(path).ok()?;
    Some((data.modified().ok()?, data.len()))
}

impl Disk {
    /// Records the current state of a file or directory.
    pub(super) fn watch(&self, path: &Path) {
        self.seen.borrow_mut().insert(path.to_owned(), mark(path));
    }

    /// Whether a file that was read is another one now.
    pub(super) fn has_changed(&self) -> bool {
        self.seen.borrow().iter().any(|(path, before)| mark(path) != *before)
    }

    /// Forgets what has changed until now.
    pub(super) fn look_again(&self) {
        self.seen.borrow_mut().iter_mut().for_each(|(path, before)| *before = mark(path));
    }
}

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path.ends_with("-") {
            // It can be read once, and may be asked for twice.
            let mut known = self.standard_input.borrow_mut();
            if known.is_none() {
                let mut text = Vec::new();
                io::stdin().read_to_end(&mut text)?;
                *known = Some(text);
            }
            return Ok(known.clone().unwrap_or_default());
        }
        // Before it is read: what is written meanwhile is seen later.
        self.watch(path);
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(BYTES + 1).read_to_end(&mut bytes)?;
        match bytes.len() as u64 > BYTES {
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
    fn whatever_a_stack_is_made_of_is_watched() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let file = |name: &str, text: &str| fs::write(folder.path().join(name), text);
        file(
            "compose.yaml",
            "include: [db.yaml]\nservices: {web: {image: a, secrets: [key]}}\nsecrets: {key: {file: key.txt}}\n",
        )?;
        file("db.yaml", "services: {db: {image: b, env_file: db.env}}\n")?;
        file("db.env", "A=1\n")?;
        file("key.txt", "geheim")?;
        let sources = Sources { files: vec![folder.path().to_owned()], profiles: Vec::new() };
        let disk = Disk::default();
        let stack = sources.stack(Some("shop"), &disk)?;
        assert_eq!((stack.services.len(), disk.has_changed()), (2, false));
        for (name, text) in [
            ("compose.yaml", "services: [broken"),
            ("db.yaml", ""),
            ("db.env", "A=12\n"),
            ("key.txt", "another"),
            // It was looked for, and is new.
            (".env", "B=1\n"),
        ] {
            file(name, text)?;
            assert!(disk.has_changed(), "{name}");
            disk.look_again();
            assert!(!disk.has_changed(), "{name}");
        }
        assert!(sources.stack(Some("shop"), &disk).is_err());
        file("compose.yaml", "services: {web: {image: a}}")?;
        assert!(disk.has_changed(), "what is broken is watched, too");
        Ok(())
    }

    #[test]
    fn a_folder_without_a_compose_file_is_named() {
        let sources = Sources { files: vec!["/proc".into()], profiles: Vec::new() };
        let error = sources.load("", &Disk::default()).expect_err("there is none").to_string();
        assert_eq!(error, "no compose.yaml found in /proc: specify a file with -c");
    }
}

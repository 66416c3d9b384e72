//! Finds the data behind the containers' mounts, and decides what each mount becomes.
//!
//! A bind mount becomes a relative path, which a deployment turns into a volume or into stack files.

mod binds;

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::volume::Volume;
use bramble_cluster::{Mount, MountClass, MountKind, Propagation, has_shared_options};
use bramble_images::TreeSummary;
use serde_json::{Value, json};

use super::{
    docker::{Docker, MountPoint},
    overrides::Overrides,
    project::{Member, Project, items},
};
use crate::command::stack::data::tree::Tree;

/// Read-only binds up to this total size become stack files, which tie no service to a node.
const STACK_FILE_BYTES: u64 = 1_000 << 10;
/// The overhead that a revision counts for each entry, in addition to its content.
const ENTRY_BYTES: u64 = 512;

/// A value of `--skip`.
#[derive(Debug, Clone)]
pub(super) struct Skip {
    source: String,
    replacement: Option<String>,
}

/// One mount of one container.
#[derive(Clone, Default)]
pub(super) struct Usage {
    pub(super) service: String,
    pub(super) slot: u64,
    pub(super) target: String,
    /// The volume's name or the bind's source.
    pub(super) name: String,
    is_bind: bool,
    is_writable: bool,
    /// Its canonical path on this computer; empty if it has none.
    path: PathBuf,
    /// Its entry in the model, or null.
    declared: Value,
    /// The relative path that the Compose files give for it.
    written: Option<String>,
}

/// A directory or file to copy.
#[derive(Default)]
pub(super) struct Source {
    pub(super) name: String,
    pub(super) tree: Tree,
    pub(super) summary: TreeSummary,
    /// For bind mounts, the relative path that it gets.
    pub(super) relative: Option<String>,
    pub(super) usages: Vec<Usage>,
    is_stack_file: bool,
}

#[derive(Default)]
pub(super) struct Mounts {
    pub(super) sources: Vec<Source>,
    /// The mounts that are not copied, and what becomes of them.
    pub(super) left: Vec<(Usage, String)>,
}

/// The storage that backs a mount.
#[derive(PartialEq, Eq)]
enum Backing {
    Files,
    /// A volume whose driver options name a directory.
    BoundVolume,
    Share,
    System,
    Unreadable(String),
}

impl FromStr for Skip {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (source, path) =
            text.split_once('=').map_or((text, None), |(source, path)| (source, Some(path)));
        if source.is_empty() || path.is_some_and(|path| !path.starts_with('/')) {
            return Err(
                "expected a path, a volume or SERVICE:/TARGET, and optionally =/PATH/ON/NODE",
            );
        }
        Ok(Self { source: source.to_owned(), replacement: path.map(str::to_owned) })
    }
}

impl Skip {
    /// Relative paths start at the project's directory, as in its files.
    fn path(&self, directory: &Path) -> Option<PathBuf> {
        directory
            .join(&self.source)
            .canonicalize()
            .ok()
            .filter(|_| self.source.starts_with(['/', '.']))
    }

    fn names(&self, usage: &Usage, directory: &Path) -> bool {
        let source = Path::new(&self.source);
        source == Path::new(&usage.name)
            || source == Path::new(&usage.mount_label())
            || usage.declared["source"] == self.source
            || self.path(directory).is_some_and(|path| path == usage.path)
    }
}

impl Usage {
    pub(super) fn mount_label(&self) -> String {
        format!("{}:{}", self.service, self.target)
    }

    /// Overrides the mount with a bind mount of `source`, unless the Compose files already match.
    fn bind(&self, source: &str, overrides: &mut Overrides) {
        if self.written.as_deref().or_else(|| self.declared["source"].as_str()) != Some(source) {
            let mut mount = self.entry("bind");
            mount["source"] = json!(source);
            if let Some(propagation) = self.declared["bind"].get("propagation") {
                mount["bind"]["propagation"] = propagation.clone();
            }
            overrides.mount(&self.service, mount);
        }
    }

    fn entry(&self, kind: &str) -> Value {
        let target = self.declared["target"].as_str().unwrap_or(&self.target);
        json!({"type": kind, "target": target, "read_only": !self.is_writable})
    }
}

impl Source {
    /// Whether the deployment sends it, like any small read-only path beside a Compose file.
    pub(super) const fn is_stack_file(&self) -> bool {
        self.is_stack_file
    }

    /// The rest of `budget` if it can be stack files. An export of those loses their owners, so
    /// every user must be able to read them.
    fn fit_into(&self, budget: u64) -> Option<u64> {
        let is_static = self.relative.is_some()
            && self.usages.iter().all(|usage| !usage.is_writable)
            && self.tree.excluded.is_empty()
            && !self.summary.has_special_files;
        let mut left = budget.checked_sub(self.summary.bytes).filter(|_| is_static)?;
        let mut pending = vec![self.tree.path.clone()];
        while let Some(path) = pending.pop() {
            left = left.checked_sub(ENTRY_BYTES)?;
            if fs::metadata(&path).ok().filter(|it| it.mode() & 0o004 != 0)?.is_dir() {
                pending.extend(fs::read_dir(path).ok()?.flatten().map(|entry| entry.path()));
            }
        }
        Some(left)
    }
}

impl Mounts {
    pub(super) async fn find(
        docker: &Docker,
        project: &Project,
        skips: &[Skip],
        overrides: &mut Overrides,
    ) -> Result<Self> {
        let (directory, mut found) = (&project.request.directory, Vec::new());
        for member in &project.members {
            for mut usage in usages(project, member)? {
                let backing = locate(docker, &mut usage).await?;
                found.push((usage, backing));
            }
        }
        let (mut mounts, mut binds) = (Self::default(), Vec::new());
        let mut excluded = mounts.skip(&mut found, skips, directory, overrides)?;
        for (usage, backing) in found {
            match backing {
                Backing::Unreadable(reason) => bail!(
                    "cannot copy {}: {reason}; to go without it, use `--skip {}`",
                    usage.name,
                    usage.mount_label()
                ),
                Backing::Share => {
                    mounts.left.push((usage, "not copied: a share or tmpfs".to_owned()))
                }
                Backing::System => {
                    usage.bind(&usage.name, overrides);
                    mounts.left.push((usage, "not copied: the node's own path".to_owned()));
                }
                _ if usage.is_bind => binds.push(usage),
                _ => mounts.add_volume(project, usage, &backing, overrides),
            }
        }
        for source in binds::group(binds, &directory.canonicalize()?) {
            for usage in &source.usages {
                usage.bind(&binds::path_of(&source, usage), overrides);
            }
            mounts.sources.push(source);
        }
        excluded.retain(|path| path.is_dir());
        for Source { tree, summary, .. } in &mut mounts.sources {
            let inside = excluded.iter().filter_map(|path| path.strip_prefix(&tree.path).ok());
            tree.excluded = inside.map(Path::to_owned).collect();
            *summary = tree.summarize().await?;
        }
        let mut budget = STACK_FILE_BYTES;
        for source in &mut mounts.sources {
            if let Some(left) = source.fit_into(budget) {
                (source.is_stack_file, budget) = (true, left);
            }
        }
        Ok(mounts)
    }

    /// Takes the skipped mounts out of `found`, and returns the paths to leave out of the others.
    fn skip(
        &mut self,
        found: &mut Vec<(Usage, Backing)>,
        skips: &[Skip],
        directory: &Path,
        overrides: &mut Overrides,
    ) -> Result<Vec<PathBuf>> {
        let mut excluded = Vec::new();
        for skip in skips {
            // Skipping a mount of /DATA must not skip another of /DATA/AppData.
            let named =
                found.iter().find(|(it, _)| skip.names(it, directory)).map(|(it, _)| it.clone());
            let path = named.as_ref().map(|it| it.path.clone()).or_else(|| skip.path(directory));
            let path = path.filter(|path| path.is_absolute());
            let is_skipped = |usage: &Usage| match &named {
                Some(named) => named.name == usage.name || path.as_ref() == Some(&usage.path),
                None => path.as_ref().is_some_and(|path| usage.path.starts_with(path)),
            };
            let skipped = Vec::from_iter(found.extract_if(.., |(usage, _)| is_skipped(usage)));
            let mut copied = found
                .iter()
                .filter(|(it, backing)| *backing != Backing::System && it.path.is_absolute());
            let outer = copied.find(|(it, _)| {
                path.as_ref().is_some_and(|path| path.is_dir() && path.starts_with(&it.path))
            });
            ensure!(
                !skipped.is_empty() || (outer.is_some() && skip.replacement.is_none()),
                "invalid --skip `{}`: it matches no mount; see the plan of --dry-run",
                skip.source
            );
            let inner = found
                .iter()
                .find(|(it, _)| path.as_ref().is_some_and(|path| it.path.starts_with(path)));
            if let Some((_, (inner, _))) = outer.zip(inner) {
                bail!(
                    "cannot skip {}: it contains {}, so skip that first",
                    skip.source,
                    inner.name
                );
            }
            for (usage, _) in skipped {
                let rest = path.as_ref().and_then(|path| usage.path.strip_prefix(path).ok());
                let moved = skip
                    .replacement
                    .as_ref()
                    .map(|new| binds::join(new, rest.unwrap_or_else(|| Path::new(""))));
                let outcome = match moved.or_else(|| usage.is_bind.then(|| usage.name.clone())) {
                    Some(source) => {
                        usage.bind(&source, overrides);
                        format!("skipped: {source} on the node, empty if missing")
                    }
                    None => "skipped: empty unless the cluster has it".to_owned(),
                };
                self.left.push((usage, outcome));
            }
            excluded.extend(path);
        }
        Ok(excluded)
    }

    fn add_volume(
        &mut self,
        project: &Project,
        usage: Usage,
        backing: &Backing,
        overrides: &mut Overrides,
    ) {
        if usage.declared["type"] != "volume" {
            overrides.mount(&usage.service, usage.entry("volume"));
        } else if let Some(key) = usage.declared["source"].as_str()
            && *backing == Backing::BoundVolume
            && project.model.json["volumes"][key]["external"] != true
        {
            overrides.plain_volumes.insert(key.to_owned());
        }
        match self.sources.iter_mut().find(|source| source.name == usage.name) {
            Some(source) => source.usages.push(usage),
            None => self.sources.push(Source {
                name: usage.name.clone(),
                tree: Tree { path: usage.path.clone(), excluded: Vec::new() },
                usages: vec![usage],
                ..Source::default()
            }),
        }
    }
}

/// A container's own volumes and bind mounts.
fn usages(project: &Project, Member { container, slot, .. }: &Member) -> Result<Vec<Usage>> {
    let service = project.service(container);
    let is_at = |entry: &Value, mount: &MountPoint| {
        entry["target"].as_str().map(Path::new) == Some(Path::new(&mount.destination))
    };
    for entry in items(&service["volumes"]).filter(|it| it["type"] != "tmpfs") {
        ensure!(
            container.mounts.iter().any(|mount| is_at(entry, mount)),
            "the Compose files mount {}, but {} does not: apply them with `docker compose up -d` first",
            entry["target"],
            container.name()
        );
    }
    // Compose mounts secrets and configs as binds.
    let is_secret_or_config = |mount: &MountPoint| {
        [("secrets", "/run/secrets"), ("configs", "/")].into_iter().any(|(kind, base)| {
            let mut names = items(&service[kind])
                .filter_map(|it| it["target"].as_str().or_else(|| it["source"].as_str()));
            names.any(|name| Path::new(base).join(name) == Path::new(&mount.destination))
        })
    };
    let is_inherited = |mount: &MountPoint| {
        let sources = items(&container.host_config["VolumesFrom"])
            .filter_map(|it| it.as_str()?.split(':').next());
        let sources = sources.filter_map(|id| {
            project.members.iter().map(|it| &it.container).find(|it| it.id == id || it.name() == id)
        });
        sources.flat_map(|it| &it.mounts).any(|it| it.destination == mount.destination)
    };
    let mut usages = Vec::new();
    for mount in container.mounts.iter().filter(|it| it.kind == "bind" || it.kind == "volume") {
        let declared =
            items(&service["volumes"]).find(|it| is_at(it, mount)).cloned().unwrap_or_default();
        if declared.is_null() && (is_secret_or_config(mount) || is_inherited(mount)) {
            continue;
        }
        let is_bind = mount.kind == "bind";
        usages.push(Usage {
            service: container.service().to_owned(),
            slot: *slot,
            target: mount.destination.clone(),
            name: if is_bind { mount.source.clone() } else { mount.name.clone() },
            is_bind,
            is_writable: mount.is_writable,
            path: PathBuf::new(),
            written: declared["source"]
                .as_str()
                .and_then(|it| project.model.relative_paths.get(it))
                .cloned(),
            declared,
        });
    }
    usages.sort_by(|one, other| one.target.cmp(&other.target));
    Ok(usages)
}

/// Sets the path of a mount that has files.
async fn locate(docker: &Docker, usage: &mut Usage) -> Result<Backing> {
    let (mut path, mut backing) = (PathBuf::from(&usage.name), Backing::Files);
    if !usage.is_bind {
        let volume: Volume = docker.get(&format!("/volumes/{}", usage.name)).await?;
        let options = volume.options.unwrap_or_default();
        let is_bound = options
            .get("o")
            .is_some_and(|it| it.split(',').any(|it| matches!(it, "bind" | "rbind")));
        (path, backing) = match options.get("device") {
            _ if volume.driver != "local" => {
                return Ok(Backing::Unreadable(format!("it uses the driver {}", volume.driver)));
            }
            _ if has_shared_options(&options) => return Ok(Backing::Share),
            Some(device) if is_bound => (device.into(), Backing::BoundVolume),
            Some(device) => {
                return Ok(Backing::Unreadable(format!(
                    "Docker unmounts {device} when its containers stop"
                )));
            }
            None => (volume.mountpoint, Backing::Files),
        };
    } else if usage.written.is_none() && is_system(usage) {
        return Ok(Backing::System);
    }
    match fs::metadata(&path) {
        Ok(found) if found.is_dir() || found.is_file() => usage.path = path.canonicalize()?,
        Ok(_) => backing = Backing::System,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Err(error)
                .context(format!("cannot read {} (run the import with sudo)", path.display()));
        }
        Err(error) => backing = Backing::Unreadable(format!("{}: {error}", path.display())),
    }
    Ok(backing)
}

/// Whether the cluster regards a path as part of the operating system.
fn is_system(Usage { name: path, is_writable, .. }: &Usage) -> bool {
    let kind = MountKind::Bind { source: path.to_owned(), propagation: Propagation::default() };
    let mount = Mount { kind, target: String::new(), is_read_only: !is_writable };
    // A single file among installed data is probably a library of this host.
    mount.class() == MountClass::System
        || (mount.binds_installed_data() && !Path::new(path).is_dir())
}

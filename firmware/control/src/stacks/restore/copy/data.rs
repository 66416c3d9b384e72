//! Gives a copy its own volume for everything that the original saves or writes.

use std::{collections::BTreeSet, path::Path};

use bramble_api_types::{mount::Mount as ApiMount, service::ServiceSpec};
use bramble_cluster::{
    BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL, Labels, Mount, MountClass, MountKind, STACK_LABEL,
    SUBPATH_LABEL, operation::RestoreSource,
};
use bramble_compose::clean_path;

use super::Renamer;
use crate::{
    services::data::source_of,
    stacks::{layout::paths::volume_name, restore::saved::SavedStack},
};

/// The original's volume names and paths. A directory sorts before the paths inside it.
struct Sources {
    saved: BTreeSet<String>,
    written: BTreeSet<String>,
    /// The saved paths that are single files.
    files: BTreeSet<String>,
}

/// Rewrites the mounts and the volumes to restore. The services still have their old names.
pub(super) fn relocate(renamer: &mut Renamer<'_>, saved: &mut SavedStack) -> Result<(), String> {
    let mounts = saved.spec.services.iter().map(mounts_of).collect::<Result<Vec<_>, _>>()?;
    let written = mounts.iter().flatten().filter(|mount| !mount.is_read_only && !is_system(mount));
    let sources = Sources {
        saved: saved.volumes.iter().map(|volume| volume.name.clone()).collect(),
        written: written.map(|mount| source_of(mount).to_owned()).collect(),
        files: saved.single_files.clone(),
    };
    let mut named = mounts.iter().flatten().map(source_of);
    if let Some(name) = named.find(|name| sources.root(&renamer.name(name)).is_some()) {
        return Err(format!("the original uses the volume name {}", renamer.name(name)));
    }
    for (service, mut mounts) in saved.spec.services.iter_mut().zip(mounts) {
        refer_by_target(&mut service.labels, &mounts);
        for mount in &mut mounts {
            sources.relocate(renamer, mount);
        }
        service.task_template.container_spec.mounts =
            mounts.iter().map(ApiMount::from_cluster).collect();
    }
    for volume in &saved.volumes {
        let (name, root) = (&volume.name, sources.root(&volume.name));
        let parent = saved.volumes.iter().find(|other| Some(other.name.as_str()) == root);
        if !volume.source.is_dump() && parent.is_some_and(|parent| parent.source.is_dump()) {
            return Err(format!("{name} is inside a directory that was saved as a dump"));
        }
        if sources.files.contains(name)
            && root == Some(name)
            && matches!(volume.source, RestoreSource::Offsite { .. })
        {
            return Err(format!("{name} is a single file: copy the stack from a stack backup"));
        }
    }
    saved.volumes.retain(|volume| sources.root(&volume.name) == Some(&volume.name));
    for volume in &mut saved.volumes {
        volume.name = new_name(renamer, &volume.name);
        // Without a lineage, it never counts as the original's successor or shares its backups.
        volume.saved = None;
        renamer.relabel(&mut volume.labels);
    }
    Ok(())
}

impl Sources {
    /// The outermost saved, or else written, source that contains `name`.
    fn root(&self, name: &str) -> Option<&str> {
        let mut roots = self.saved.iter().chain(&self.written).map(String::as_str);
        roots.find(|root| !root.is_empty() && Path::new(name).starts_with(root))
    }

    fn relocate(&self, renamer: &mut Renamer<'_>, mount: &mut Mount) {
        let source = source_of(mount).to_owned();
        if is_system(mount) {
            if !std::mem::replace(&mut mount.is_read_only, true) {
                renamer.warnings.insert(format!("the copy mounts {source} read-only"));
            }
            return;
        }
        let root = self.root(&source);
        match (&mut mount.kind, root) {
            (MountKind::Tmpfs { .. }, _) => {}
            (MountKind::Volume { name, labels, options, .. }, _)
                if root.is_some()
                    || name.is_empty()
                    || (labels.contains_key(STACK_LABEL) && options.is_empty()) =>
            {
                if !name.is_empty() {
                    *name = renamer.name(name);
                }
                if options.contains_key("device")
                    && options.get("type").is_none_or(|kind| kind != "tmpfs")
                {
                    options.clear();
                    renamer
                        .warnings
                        .insert(format!("the disk or share of {source} stays with the original"));
                }
                renamer.relabel(labels);
            }
            (MountKind::Bind { .. }, Some(root)) => {
                let name = new_name(renamer, root);
                renamer.warnings.insert(format!("the copy has volume {name} in place of {root}"));
                let subpath = match self.files.contains(root) {
                    true => root.rsplit('/').next(),
                    false => source.strip_prefix(root).and_then(|rest| rest.strip_prefix('/')),
                };
                let mut labels = Labels::from_iter(
                    subpath.map(|path| (SUBPATH_LABEL.to_owned(), path.to_owned())),
                );
                renamer.relabel(&mut labels);
                mount.kind =
                    MountKind::Volume { name, labels, no_copy: true, options: Labels::new() };
            }
            _ => {
                renamer
                    .warnings
                    .insert(format!("the copy reads {source}, which is not in the backup"));
            }
        }
    }
}

fn new_name(renamer: &Renamer<'_>, source: &str) -> String {
    if source.starts_with('/') { volume_name(renamer.new, source) } else { renamer.name(source) }
}

fn is_system(mount: &Mount) -> bool {
    mount.class() == MountClass::System
}

/// A service's mounts, with their sources spelt as the backup spells them.
fn mounts_of(service: &ServiceSpec) -> Result<Vec<Mount>, String> {
    let convert = |mount: &ApiMount| {
        let mut mount = mount.clone().into_cluster("Mounts").map_err(|error| error.to_string())?;
        match &mut mount.kind {
            MountKind::Volume { name, .. } => {
                *name = name.replace(' ', "").replace("{{.Service.Name}}", &service.name);
            }
            MountKind::Bind { source, .. } if source.contains("{{") => {
                return Err(format!("the path {source} contains a template"));
            }
            MountKind::Bind { source, .. } => *source = clean_path(source),
            MountKind::Tmpfs { .. } => {}
        }
        Ok(mount)
    };
    service.task_template.container_spec.mounts.iter().map(convert).collect()
}

/// Makes the backup labels name mounts by their targets, which do not change.
fn refer_by_target(labels: &mut Labels, mounts: &[Mount]) {
    for key in [BACKUP_DUMPS_LABEL, BACKUP_EXCLUDE_LABEL] {
        let Some(list) = labels.get_mut(key) else { continue };
        let entries =
            list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(|entry| {
                let mount =
                    mounts.iter().find(|mount| Path::new(source_of(mount)) == Path::new(entry));
                mount.map_or(entry, |mount| &mount.target)
            });
        *list = Vec::from_iter(entries).join(",");
    }
}

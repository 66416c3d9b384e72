//! Turns the relative paths of a stack into volumes.
//!
//! Paths inside one another share the volume of the outermost, their *root*, through subpaths. A
//! root that is only read, and whose files the client has, needs no volume and pins no service.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use crate::services::data::{mounts, source_of};
use bramble_api_types::ErrorDetail;
use bramble_api_types::service::STACK_LABEL;
use bramble_api_types::stack::{Layout, PathKind};
use bramble_cluster::{
    CONTENT_LABEL, DIRECTORY_LABEL, FILE_LABEL, Labels, MountKind, SUBPATH_LABEL, ServiceSpec,
};
use bramble_compose::looks_like_file;
use bramble_containers::{DIRECTORY_MODE_LABEL, parse_directory_mode};

use super::{
    adoption::Search,
    facts::{DetailedRefusal, Facts, RelativeMount},
    paths::{below, file_name, lineage, volume_name},
};

/// A root and the mounts of paths inside it.
struct Root<'a> {
    facts: &'a Facts,
    path: &'a str,
    volume: String,
    members: Vec<RelativeMount<'a>>,
}

/// Why a root is refused.
struct Fault(String, ErrorDetail);

impl From<String> for Fault {
    fn from(reason: String) -> Self {
        Self(reason, ErrorDetail::key("volumes"))
    }
}

pub(super) fn assign(
    facts: &Facts,
    services: &mut [ServiceSpec],
    layout: &mut Layout,
) -> Result<(), DetailedRefusal> {
    let mut roots: BTreeMap<&str, Vec<RelativeMount<'_>>> = BTreeMap::new();
    for member in facts.relative_mounts() {
        let is_root = |path: &&str| {
            facts.paths.values().any(|(_, local)| local.relative == *path)
                || facts.has_volume(&volume_name(&facts.stack, path))
        };
        let path = &member.local.relative;
        roots.entry(lineage(path).find(is_root).unwrap_or(path)).or_default().push(member);
    }
    let mut kinds = BTreeMap::new();
    for (path, members) in roots {
        let service = members[0].service.name.clone();
        let root = Root { facts, path, volume: volume_name(&facts.stack, path), members };
        if !root.is_config() {
            kinds.extend(
                root.assign(layout)
                    .map_err(|Fault(reason, detail)| DetailedRefusal((service, reason), detail))?,
            );
        }
    }
    for spec in services {
        for mount in &mut Arc::make_mut(&mut spec.task).container.mounts {
            if let Some(kind) = kinds.get(source_of(mount)) {
                mount.kind = kind.clone();
            }
        }
    }
    Ok(())
}

impl<'a> Root<'a> {
    /// Whether it is a small file that the client sends as a config, which can be reloaded in place.
    fn is_config(&self) -> bool {
        let is_config = |it: &RelativeMount<'_>| {
            let is_reloaded = it.service.task.reload_signal.is_some();
            it.local.kind == PathKind::SmallFile && (it.mount.is_read_only || is_reloaded)
        };
        self.members.iter().all(is_config) && !self.facts.has_volume(&self.volume)
    }

    /// Returns the replacement for each bind source.
    fn assign(&self, layout: &mut Layout) -> Result<Vec<(&'a str, MountKind)>, Fault> {
        let Self { facts, path, volume, members } = self;
        self.check()?;
        let mut labels = Labels::from([
            (STACK_LABEL.to_owned(), facts.stack.clone()),
            (DIRECTORY_LABEL.to_owned(), (*path).to_owned()),
        ]);
        let is_file = self.is_file()?;
        labels.extend(is_file.then(|| (FILE_LABEL.to_owned(), file_name(path).to_owned())));
        labels.extend(self.mode()?.map(|mode| (DIRECTORY_MODE_LABEL.to_owned(), mode.clone())));
        let subpath = |it: &RelativeMount<'_>| match is_file {
            true => file_name(path).to_owned(),
            false => below(path, &it.local.relative).unwrap_or_default().to_owned(),
        };
        let present = members.iter().filter(|it| it.local.kind != PathKind::Missing);
        let sources: BTreeMap<_, _> =
            present.map(|it| (subpath(it), it.source.to_owned())).collect();
        let deployed = self.deployed_label(CONTENT_LABEL).filter(|_| sources.is_empty());
        let has_content = !sources.is_empty() || deployed.is_some();
        let is_static = has_content && members.iter().all(|it| it.mount.is_read_only);
        let search = Search { facts, path, volume, members, is_file, is_static };
        let exists = facts.has_volume(volume) || search.adopt(&labels, layout)?;
        if !exists && deployed.is_none() {
            layout.warnings.extend(self.check_new(has_content, is_static)?);
        }
        if let Some(image) = deployed {
            labels.insert(CONTENT_LABEL.to_owned(), image.to_owned());
            layout
                .warnings
                .push(format!("{path} was not found: keeping the files deployed earlier"));
        } else if has_content && !search.is_clients_directory(layout) {
            layout.contents.insert((*path).to_owned(), sources);
        }
        let name = if is_static && !exists { "" } else { volume };
        let replacement = |it: &RelativeMount<'a>| {
            let (name, mut labels, options) = (name.to_owned(), labels.clone(), Labels::new());
            let subpath = Some(subpath(it)).filter(|subpath| !subpath.is_empty());
            labels.extend(subpath.map(|subpath| (SUBPATH_LABEL.to_owned(), subpath)));
            (source_of(it.mount), MountKind::Volume { name, labels, no_copy: true, options })
        };
        Ok(members.iter().map(replacement).collect())
    }

    /// The mode that one of its services sets for new directories.
    fn mode(&self) -> Result<Option<&String>, Fault> {
        match self.members.iter().find_map(|it| it.service.labels.get(DIRECTORY_MODE_LABEL)) {
            Some(mode) if parse_directory_mode(mode).is_none() => Err(Fault(
                format!("invalid {DIRECTORY_MODE_LABEL} `{mode}`: expected \"700\" to \"777\""),
                ErrorDetail::key("deploy.labels"),
            )),
            mode => Ok(mode),
        }
    }

    fn check(&self) -> Result<(), String> {
        let Self { facts, path, volume, members } = self;
        if let Some(node) = facts.outdated_node() {
            return Err(format!("cannot deploy {path}: update node {node} to this release first"));
        }
        let mut declared = facts.services.iter().flat_map(mounts);
        if declared.any(|it| source_of(it) == volume && it.label(STACK_LABEL).is_some()) {
            return Err(format!("the volume name {volume} is reserved for {path}"));
        }
        for RelativeMount { local, mount, source, .. } in members {
            let path = &local.relative;
            if path.contains("{{") {
                return Err(format!("{path} contains a template: use a named volume instead"));
            }
            // The name under which `..` contains `./data` depends on the client's directory.
            let hidden = facts.relative_mounts().find(|other| {
                Path::new(other.source).starts_with(source)
                    && below(path, &other.local.relative).is_none()
                    && !(other.mount.is_read_only && mount.is_read_only)
            });
            if let Some(other) = hidden {
                return Err(format!(
                    "{path} contains {}, but they would be separate volumes: write both paths \
                     starting with {path}",
                    other.local.relative
                ));
            }
        }
        let own = facts.volumes().filter(|(_, labels)| facts.owns(labels));
        let mut own = own.filter_map(|(name, labels)| Some((name, labels.get(DIRECTORY_LABEL)?)));
        match own.find(|(_, inner)| below(path, inner).is_some()) {
            Some((name, inner)) if !facts.has_volume(volume) => Err(format!(
                "{path} contains {inner}, whose data is in volume {name}: run `bramble volume \
                 create {volume}`, copy the data to its place there with `bramble volume cp`, and \
                 deploy again"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a root that is deployed for the first time, and returns a warning about it.
    fn check_new(&self, has_content: bool, is_static: bool) -> Result<Option<String>, Fault> {
        let Self { facts, path, volume, members } = self;
        for member in members.iter().filter(|it| it.local.kind == PathKind::Missing) {
            let previous = facts.previous(member.service).into_iter();
            let mut configs = previous.flat_map(|spec| &spec.task.container.secrets_and_configs);
            let path = &member.local.relative;
            if looks_like_file(path) || configs.any(|it| it.target == member.mount.target) {
                let reason = format!(
                    "{path} was not found: provide it with the Compose file (it can be empty)"
                );
                return Err(Fault(reason, ErrorDetail::MissingFile(path.clone())));
            }
        }
        Ok(if !has_content {
            // A service that sets the mode of new directories expects them.
            self.mode()?.is_none().then(|| {
                format!("{path} was not found: it starts as an empty directory in volume {volume}")
            })
        } else if path.starts_with("..") && !is_static {
            Some(format!("{path} is copied to volume {volume}, which other stacks do not share"))
        } else {
            None
        })
    }

    fn is_file(&self) -> Result<bool, String> {
        let Self { facts, path, volume, members } = self;
        let mut copies = facts.volumes().filter(|(name, _)| name == volume).map(|it| it.1);
        let labelled = copies.find(|labels| labels.contains_key(DIRECTORY_LABEL));
        let was_file = labelled.map(|labels| labels.contains_key(FILE_LABEL));
        let Some(own) = members.iter().find(|it| it.local.relative == *path) else {
            return Ok(false);
        };
        if own.local.kind == PathKind::Missing {
            let is_file = self.deployed_label(FILE_LABEL).is_some() || looks_like_file(path);
            return Ok(was_file.unwrap_or(is_file));
        }
        let is_file = own.local.kind != PathKind::Directory;
        if was_file == Some(!is_file) {
            let (new, old) = if is_file { ("file", "directory") } else { ("directory", "file") };
            return Err(format!(
                "{path} is a {new}, but volume {volume} holds a {old}: rename the {new}, or remove \
                 the stack and then the volume"
            ));
        }
        Ok(is_file)
    }

    /// A label of this root's mounts in the deployed services.
    fn deployed_label(&self, key: &str) -> Option<&'a str> {
        let all = self.facts.deployed().flat_map(|service| mounts(&service.spec));
        all.filter(|it| it.label(DIRECTORY_LABEL) == Some(self.path)).find_map(|it| it.label(key))
    }
}

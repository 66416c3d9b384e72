//! Finds the data of a relative path that was deployed as a bind mount, and adopts it in place.
//!
//! `docker stack deploy` and earlier releases bind the client's absolute path, and the dashboard
//! bound `/stacks/NAME/PATH`. The adopting volume is a bind mount of that directory.

use std::{
    collections::BTreeSet,
    path::{Component, Path, PathBuf},
};

use crate::{
    services::data::{has_same_target, holds_data, mounts, source_of},
    volume_survey::{FoundPath, Query},
};
use bramble_api_types::{stack::Layout, volume::NewVolume};
use bramble_catalog::ID_LABEL;
use bramble_cluster::{DIRECTORY_LABEL, Labels, NodeId, ServiceSpec, TaskState, VolumeState};

use super::{
    facts::{Facts, RelativeMount},
    paths::{below, suffix, volume_name},
};

const DASHBOARD_ROOT: &str = "/stacks";
/// The volume label that names the adopted bind source, which stays behind when the volume moves.
const ADOPTED_LABEL: &str = "bramble.adopted";

type Candidate<'a> = (NodeId, &'a FoundPath);

/// The search for the earlier data of one root.
pub(super) struct Search<'a> {
    pub(super) facts: &'a Facts,
    pub(super) path: &'a str,
    pub(super) volume: &'a str,
    pub(super) members: &'a [RelativeMount<'a>],
    pub(super) is_file: bool,
    /// Whether services only read it and the client provides its files.
    pub(super) is_static: bool,
}

/// The paths to look for on the nodes.
pub(super) fn query(facts: &Facts) -> Query {
    let mut query = Query::default();
    for member in facts.relative_mounts() {
        let path = &member.local.relative;
        query.paths.insert(source_of(member.mount).into());
        if !facts.has_volume(&volume_name(&facts.stack, path)) {
            query.paths.extend(recorded_sources(facts, path));
            query.paths.insert(dashboard_path(&facts.stack, path));
            query.suffixes.extend(Some(suffix(path)).filter(|it| !it.is_empty()).map(Into::into));
        }
    }
    query
}

fn dashboard_path(stack: &str, path: &str) -> PathBuf {
    let mut base = Path::new(DASHBOARD_ROOT).join(stack);
    for _ in Path::new(path).components().filter(|it| *it == Component::ParentDir) {
        base.pop();
    }
    base.join(suffix(path))
}

fn binds(spec: &ServiceSpec) -> impl Iterator<Item = &Path> {
    mounts(spec).map(|mount| Path::new(source_of(mount))).filter(|path| path.is_absolute())
}

/// Whether an absolute path ends with `path`, and with no longer relative path of the stack.
fn is_form_of(facts: &Facts, source: &Path, path: &str) -> bool {
    let mut others = facts.paths.values().map(|(_, local)| suffix(&local.relative));
    let own = suffix(path);
    !own.is_empty()
        && source.ends_with(own)
        && !others.any(|other| other.len() > own.len() && source.ends_with(other))
}

/// The absolute forms of `root` that the stack's services bind, or did before they were removed.
fn recorded_sources(facts: &Facts, root: &str) -> BTreeSet<PathBuf> {
    let (mut replaced, mut similar) = (BTreeSet::new(), BTreeSet::new());
    let requested = facts.services.iter().flat_map(mounts).map(source_of);
    let absolute: BTreeSet<&Path> =
        requested.filter(|source| !facts.paths.contains_key(*source)).map(Path::new).collect();
    for member in facts.relative_mounts() {
        let path = &member.local.relative;
        let Some(subpath) = below(root, path) else { continue };
        let depth = Path::new(subpath).iter().count();
        let root_of = |source: &Path| source.ancestors().nth(depth).map(Path::to_owned);
        let previous = facts.previous(member.service).into_iter().flat_map(mounts);
        let previous = previous.filter(|old| has_same_target(old, member.mount));
        let previous = previous.map(|old| Path::new(source_of(old)));
        let previous = previous.filter(|old| old.is_absolute() && old.ends_with(suffix(path)));
        replaced.extend(previous.filter_map(root_of));

        let tracked = facts.state.volumes().all().values().filter(|volume| {
            volume.copy.is_path() && volume.users.iter().any(|it| it.service == member.service.name)
        });
        let tracked = tracked.map(|volume| Path::new(&volume.copy.name));
        let others = facts.deployed().flat_map(|service| binds(&service.spec)).chain(tracked);
        let others = others.filter(|old| !absolute.contains(old) && is_form_of(facts, old, path));
        similar.extend(others.filter_map(root_of));
    }
    if replaced.is_empty() { similar } else { replaced }
}

impl Search<'_> {
    /// Adds the volumes that adopt earlier data to the layout. Returns whether there are any.
    pub(super) fn adopt(&self, labels: &Labels, layout: &mut Layout) -> Result<bool, String> {
        let Self { facts, path, volume, .. } = self;
        let recorded = recorded_sources(facts, path);
        // A store chooses its names and paths, so a resemblance must not give it other data.
        let is_from_store = self.members.iter().any(|it| it.service.labels.contains_key(ID_LABEL));
        let chosen = if !recorded.is_empty() {
            self.among_recorded(&recorded, &mut layout.warnings)?
        } else if self.is_static || self.is_file || is_from_store {
            Vec::new()
        } else {
            self.among_orphans(&mut layout.warnings)?
        };
        for candidate @ (node, found) in &chosen {
            let location = self.describe(&[*candidate]);
            if self.is_file || found.is_file {
                return Err(format!(
                    "{path} has data in {location}, but only a directory can be adopted: copy the \
                     file next to the Compose file, run `bramble volume create {volume}`, and \
                     deploy again"
                ));
            }
            layout.warnings.push(format!("{path}: volume {volume} adopts the data in {location}"));
            let device = found.location.display().to_string();
            let options = [("type", "none"), ("o", "bind"), ("device", &device)];
            let mut labels = labels.clone();
            labels.insert(ADOPTED_LABEL.to_owned(), found.source.display().to_string());
            let body = NewVolume {
                name: self.volume.to_owned(),
                labels,
                driver_opts: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                ..NewVolume::default()
            };
            layout.adoptions.push((node.to_string(), body));
        }
        Ok(!chosen.is_empty())
    }

    /// Whether the volume is a bind mount of the client's own directory, so that nothing is sent.
    pub(super) fn is_clients_directory(&self, layout: &Layout) -> bool {
        let existing = self.facts.survey.volumes().filter(|it| it.name == self.volume);
        let existing = existing.filter_map(|it| it.options.get("device").map(String::as_str));
        let new = layout.adoptions.iter().filter(|(_, body)| body.name == self.volume);
        let new = new.filter_map(|(_, body)| body.driver_opts.get("device").map(String::as_str));
        existing.chain(new).map(Path::new).any(|device| {
            self.found().any(|(_, found)| found.location == device && self.is_clients(found))
        })
    }

    fn among_recorded(
        &self,
        recorded: &BTreeSet<PathBuf>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Candidate<'_>>, String> {
        let is_sent = self.is_static || self.is_file;
        let found = self.found().filter(|(_, found)| {
            recorded.contains(&found.source)
                && !(is_sent && (found.is_empty || self.is_clients(found)))
        });
        // A running task can still write to a directory that is empty now.
        let (mut used, mut unused): (Vec<_>, Vec<_>) = found.partition(|it| self.is_in_use(*it));
        let is_per_node = self.members.iter().any(|it| it.service.has_copy_per_node());
        let mut seen = BTreeSet::new();
        used.retain(|(_, found)| seen.insert(&found.identity) || is_per_node);
        unused.retain(|(_, found)| !found.is_empty && seen.insert(&found.identity));
        let all = [used.as_slice(), &unused].concat();
        if (used.is_empty() || is_per_node) && !self.is_static {
            self.check_reachable(recorded)?;
        }
        let nodes: BTreeSet<NodeId> = all.iter().map(|(node, _)| *node).collect();
        if all.len() <= 1 || (is_per_node && nodes.len() == all.len()) {
            return Ok(all);
        }
        if !matches!(used.as_slice(), [(_, found)] if !found.is_empty) {
            return Err(self.ambiguous(&all));
        }
        warnings.push(format!("{}: unused data remains in {}", self.path, self.describe(&unused)));
        Ok(used)
    }

    /// Refuses if the data may be on a node that is down or removed, or on an unmounted disk.
    fn check_reachable(&self, recorded: &BTreeSet<PathBuf>) -> Result<(), String> {
        let Self { facts, path, volume, .. } = self;
        let mut tracked = facts.state.volumes().all().values();
        let lost = tracked.find(|it| {
            recorded.iter().any(|source| Path::new(&it.copy.name).starts_with(source))
                && !it.users.is_empty()
                && (it.state == VolumeState::Missing
                    || !facts.survey.reports.contains_key(&it.node))
        });
        match lost.map(|it| &it.hostname).or_else(|| facts.survey.unreachable.first()) {
            Some(node) => Err(format!(
                "{path} may have data on node {node} that is unavailable: deploy again when it is \
                 back, or start empty with `bramble volume create {volume}`"
            )),
            None => Ok(()),
        }
    }

    /// Chooses among directories that no record connects to this stack.
    fn among_orphans(&self, warnings: &mut Vec<String>) -> Result<Vec<Candidate<'_>>, String> {
        let Self { facts, path, .. } = self;
        let dashboard = dashboard_path(&facts.stack, path);
        let named = Path::new(&facts.stack).join(suffix(path));
        let is_likely = |found: &FoundPath| {
            let mut roots = self.members.iter().filter(|it| it.local.relative == *path);
            found.source == dashboard
                || (path.starts_with("./") && found.source.ends_with(&named))
                || roots.any(|root| found.source == Path::new(root.source))
        };
        let mut seen = BTreeSet::new();
        let candidates = self.found().filter(|(_, found)| {
            let is_possible = is_form_of(facts, &found.source, path)
                && !found.source.starts_with(DASHBOARD_ROOT)
                && found.location != found.source
                && !self.is_claimed(found);
            !(found.is_empty || found.is_file || self.is_clients(found))
                && (is_likely(found) || is_possible)
                && seen.insert(&found.identity)
        });
        let (likely, possible): (Vec<_>, Vec<_>) = candidates.partition(|it| is_likely(it.1));
        match likely.as_slice() {
            [] if possible.is_empty() => {
                // An earlier release kept no record of a removed stack's directories.
                let is_known = |labels| facts.owns(labels) && labels.contains_key(DIRECTORY_LABEL);
                if !facts.volumes().any(|(_, labels)| is_known(labels)) {
                    self.check_reachable(&BTreeSet::new())?;
                }
                warnings.extend(facts.survey.unreachable.iter().map(|node| {
                    format!("{path}: node {node} is unreachable and was not searched for its data")
                }));
                Ok(likely)
            }
            [(_, found)] if !self.is_claimed(found) => {
                self.check_reachable(&BTreeSet::new()).map(|()| likely)
            }
            _ => Err(self.ambiguous(&[likely, possible].concat())),
        }
    }

    fn found(&self) -> impl Iterator<Item = Candidate<'_>> {
        let reports = self.facts.survey.reports.iter();
        reports.flat_map(|(node, report)| report.paths.iter().map(|found| (*node, found)))
    }

    fn is_clients(&self, found: &FoundPath) -> bool {
        self.members.iter().any(|member| member.local.identity == found.identity)
    }

    /// Whether a task of the stack runs on this directory or on a part of it.
    fn is_in_use(&self, (node, found): Candidate<'_>) -> bool {
        let users = self.facts.deployed();
        let users = users.filter(|it| binds(&it.spec).any(|bind| bind.starts_with(&found.source)));
        let mut tasks = users.flat_map(|service| self.facts.state.tasks_of(service.id));
        tasks.any(|task| task.node == Some(node) && task.status.state == TaskState::Running)
    }

    /// Whether the directory belongs or belonged to another bind mount or volume.
    fn is_claimed(&self, found: &FoundPath) -> bool {
        let services = self.facts.state.services().values();
        let mounts = services.flat_map(|service| mounts(&service.spec));
        let adopted = self.facts.volumes().filter_map(|(_, labels)| labels.get(ADOPTED_LABEL));
        let tracked = self.facts.state.volumes().all().values().filter(|it| !it.users.is_empty());
        let former = adopted.chain(tracked.map(|volume| &volume.copy.name)).map(String::as_str);
        let mut sources = mounts.filter(|mount| holds_data(mount)).map(source_of).chain(former);
        let mut devices = self.facts.survey.volumes().filter_map(|it| it.options.get("device"));
        sources.any(|source| found.source == Path::new(source))
            || devices.any(|device| found.location == Path::new(device))
    }

    fn describe(&self, candidates: &[Candidate<'_>]) -> String {
        let describe = |(node, found): &Candidate<'_>| {
            format!("{} on {}", found.location.display(), self.facts.hostname(*node))
        };
        candidates.iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    fn ambiguous(&self, candidates: &[Candidate<'_>]) -> String {
        let Self { path, volume, .. } = self;
        format!(
            "{path} may have data from an earlier deployment in {}: adopt a directory with `bramble \
             volume create {volume} --node NODE --label {DIRECTORY_LABEL}={path} --opt type=none \
             --opt o=bind --opt device=DIRECTORY`, or start empty with `bramble volume create \
             {volume}`, then deploy again",
            self.describe(candidates)
        )
    }
}

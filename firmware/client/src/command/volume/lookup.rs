//! Finding the volume that a name or ID refers to, and its node.

use std::path::Path;

use anyhow::{Result, anyhow, bail};
use bramble_api_types::{
    partial::{Partial, qualify_missing},
    replication::{Replication, ReplicationState},
    volume::{ListedVolume, VolumeStatus},
};
use bramble_cluster::{PATH_LABEL, is_within, path_labels};
use hyper::{Method, Response, body::Incoming};

use crate::{
    api::{Client, Query, escape},
    command::{
        human::short_id,
        node::resolve,
        transfer::{body, open, progress},
    },
};

/// A volume name on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VolumeRef {
    pub(super) volume: String,
    /// The node's id or host name; `None` is the connected node.
    pub(super) node: Option<String>,
    /// The node's name in messages.
    pub(super) hostname: String,
}

impl VolumeRef {
    /// A volume that need not exist.
    pub(super) async fn new(client: &Client, name: &str, node: Option<&str>) -> Result<Self> {
        let hostname = node.unwrap_or("the connected node").to_owned();
        Ok(Self { volume: name.to_owned(), node: resolve_node(client, node).await?, hostname })
    }

    pub(super) fn of(volume: &ListedVolume) -> Self {
        let ListedVolume { name, node, hostname, .. } = volume.clone();
        Self { volume: name, node: Some(node), hostname }
    }

    /// An existing, available volume.
    pub(super) async fn find(client: &Client, name: &str, node: Option<&str>) -> Result<Self> {
        Self::select(named(client, name, node).await?, node)
    }

    /// Like [`Self::find`], but also a discarded replicated volume whose primary is unavailable.
    pub(super) async fn find_removable(
        client: &Client,
        name: &str,
        node: Option<&str>,
    ) -> Result<Self> {
        let found = removable(all(client, node).await?, name, node)?;
        match found.as_slice() {
            [it] if it.status == VolumeStatus::Superseded
                && replication(it).is_some()
                && !it.is_available() =>
            {
                Self::new(client, &it.id, None).await
            }
            _ => Self::select(found, node),
        }
    }

    fn select(mut found: Vec<ListedVolume>, node: Option<&str>) -> Result<Self> {
        // A new node can have the host name of a lost one.
        if node.is_some() && found.iter().any(ListedVolume::is_available) {
            found.retain(ListedVolume::is_available);
        }
        choose(&found).map(Self::of)
    }

    /// An existing volume, or a reference to a new one.
    pub(super) async fn find_or_new(
        client: &Client,
        name: &str,
        node: Option<&str>,
    ) -> Result<Self> {
        let mut found = matching(all(client, node).await?, name);
        found.retain(|volume| node.is_none() || volume.is_available());
        match found.is_empty() {
            true => Self::new(client, name, node).await,
            false => choose(&found).map(Self::of),
        }
    }

    /// The API path of the volume, followed by `suffix`.
    pub(super) fn path(&self, suffix: &str) -> String {
        format!("/bramble/volumes/{}{suffix}", escape(&self.volume).replace('/', "%2F"))
    }

    /// The parameters that select the node.
    pub(super) fn query(&self) -> Query {
        Query::new().with_optional("node", self.node.as_ref())
    }
}

/// Splits `[NODE/]VOLUME`, where the volume may be the absolute path of a bind mount.
pub(super) fn split_node(text: &str) -> (Option<&str>, &str) {
    let text = text.trim_end_matches('/');
    match text.split_once('/') {
        Some((node, volume)) if !node.is_empty() => (Some(node), volume),
        _ => (None, text),
    }
}

/// The volumes of one node or of all, including bind mounts and unavailable volumes.
pub(super) async fn all(client: &Client, node: Option<&str>) -> Result<Vec<ListedVolume>> {
    Ok(list(client, node, false).await?.value)
}

/// [`all`], optionally with each volume's surviving backup, for which nodes read their targets.
pub(super) async fn list(
    client: &Client,
    node: Option<&str>,
    with_backups: bool,
) -> Result<Partial<Vec<ListedVolume>>> {
    let query = Query::new().with_flag("all", true).with_flag("backups", with_backups);
    let mut all = client.get_partial::<Vec<ListedVolume>>("/bramble/volumes", &query).await?;
    let Some(node) = resolve_node(client, node).await? else { return Ok(all) };
    // Filtered here, because the node may be down or removed.
    all.value.retain(|volume| is_on(volume, &node));
    all.unanswered.retain(|host| all.value.iter().any(|volume| volume.hostname == *host));
    if all.value.is_empty() {
        // This fails if there is no such node.
        return client.get_partial("/bramble/volumes", &Query::new().with("node", node)).await;
    }
    Ok(all)
}

/// The volumes with a name or ID. Finding none is an error.
pub(super) async fn named(
    client: &Client,
    name: &str,
    node: Option<&str>,
) -> Result<Vec<ListedVolume>> {
    let Partial { value, unanswered } = list(client, node, false).await?;
    require(value, name, node)
        .map_err(|error| anyhow!(qualify_missing(error.to_string(), &unanswered)))
}

/// [`named`] among volumes that are already listed.
pub(super) fn require(
    volumes: Vec<ListedVolume>,
    name: &str,
    node: Option<&str>,
) -> Result<Vec<ListedVolume>> {
    let mut roots = volumes.iter().filter_map(converted_path);
    let above = roots.find(|root| is_within(name, root)).map(str::to_owned);
    let found = matching(volumes, name);
    if let Some(root) = above.filter(|_| found.is_empty()) {
        bail!(
            "{name} is part of the volume for {root}: its files are at `{root}:{}`",
            &name[root.len()..]
        );
    }
    match (found.is_empty(), node) {
        (false, _) => Ok(found),
        (true, Some(node)) => bail!("no such volume on node {node}: {name}"),
        (true, None) => bail!("no such volume: {name}"),
    }
}

/// [`require`] for a removal. A converted path could mean the unused original directory, so it never
/// selects the volume with the current files.
fn removable(
    mut volumes: Vec<ListedVolume>,
    name: &str,
    node: Option<&str>,
) -> Result<Vec<ListedVolume>> {
    if volumes.iter().any(|volume| volume.name == name) {
        volumes.retain(|volume| volume.name == name);
    }
    if let Some(volume) = volumes.iter().find(|volume| converted_path(volume) == Some(name)) {
        bail!(
            "the current files of {name} are in volume {}: to delete them, use that name",
            volume.name
        );
    }
    require(volumes, name, node)
}

/// The bind source whose files have moved into a volume. A copy or an unfinished import has none.
fn converted_path(volume: &ListedVolume) -> Option<&str> {
    let path = volume.labels.get(PATH_LABEL)?;
    let expected = path_labels(&volume.name, path, false);
    let is_original = expected.iter().all(|(key, value)| volume.labels.get(key) == Some(value));
    is_original.then_some(path.as_str())
}

/// Whether this is the volume's name, or the bind source that it stands for.
pub(super) fn has_name(volume: &ListedVolume, name: &str) -> bool {
    volume.name == name || converted_path(volume) == Some(name)
}

/// The volumes that stand for this bind source, or else have this name, or else this full or short ID.
pub(super) fn matching(mut volumes: Vec<ListedVolume>, name: &str) -> Vec<ListedVolume> {
    let converted = volumes.iter().find(|volume| converted_path(volume) == Some(name));
    let converted = converted.map(|volume| volume.name.clone());
    let name = converted.as_deref().unwrap_or(name);
    let is_name = volumes.iter().any(|volume| volume.name == name);
    volumes.retain(|volume| if is_name { volume.name == name } else { is_id(&volume.id, name) });
    volumes
}

pub(super) fn is_id(id: &str, text: &str) -> bool {
    !id.is_empty() && (id == text || short_id(id) == text)
}

pub(super) fn is_on(volume: &ListedVolume, node: &str) -> bool {
    volume.hostname == node || volume.node == node
}

/// The status of a volume that is replicated.
pub(super) fn replication(volume: &ListedVolume) -> Option<&Replication> {
    volume.replication.as_ref().filter(|it| it.state != ReplicationState::Plain)
}

/// Among volumes with one name, the one in use. It must be available.
pub(super) fn choose(found: &[ListedVolume]) -> Result<&ListedVolume> {
    let used = prefer(found.iter().collect(), |it| !it.services.is_empty());
    let current = prefer(used, |it| !it.is_unused_copy && it.status != VolumeStatus::Superseded);
    let chosen = only(&prefer(current, |it| !it.users.is_empty() || !it.services.is_empty()))?;
    if !chosen.is_available() {
        let ListedVolume { name, hostname, status, .. } = chosen;
        if let Some(replication) = replication(chosen) {
            bail!("volume {name} {}", replication.message);
        }
        let first = match status {
            VolumeStatus::Unreachable => "bring the node back online. If it is permanently lost,",
            VolumeStatus::Missing => "reconnect its disk. If the data is permanently lost,",
            _ => "either",
        };
        bail!(
            "volume {name} on {hostname} is {status}: {first} restore the volume with \
             `bramble volume restore {name} --latest`, or give it up with \
             `bramble volume discard {name}`"
        );
    }
    Ok(chosen)
}

/// Keeps the preferred volumes, if there are any.
pub(super) fn prefer(
    mut volumes: Vec<&ListedVolume>,
    is_preferred: impl Fn(&ListedVolume) -> bool,
) -> Vec<&ListedVolume> {
    if volumes.iter().any(|volume| is_preferred(volume)) {
        volumes.retain(|volume| is_preferred(volume));
    }
    volumes
}

pub(super) fn only<'a>(volumes: &[&'a ListedVolume]) -> Result<&'a ListedVolume> {
    match volumes {
        [] => bail!("no such volume"),
        [only] => Ok(only),
        [first, ..] => {
            let all = volumes.iter().map(|it| format!("{} on {}", short_id(&it.id), it.hostname));
            let (name, all) = (&first.name, all.collect::<Vec<_>>().join(", "));
            bail!("several volumes are named {name} ({all}): choose one with --node or by its ID")
        }
    }
}

pub(super) async fn resolve_node(client: &Client, node: Option<&str>) -> Result<Option<String>> {
    match node {
        Some(node) => Ok(Some(resolve(client, node).await?)),
        None => Ok(None),
    }
}

/// Sends a file, or standard input for `-`, as a request's body.
pub(super) async fn upload(
    client: &Client,
    method: Method,
    path: &str,
    query: &Query,
    file: &Path,
) -> Result<Response<Incoming>> {
    let (reader, length) = open(file).await?;
    let bar = progress(length, false);
    let sent = client.send(method, path, query, body(reader, &bar)).await;
    bar.finish_and_clear();
    sent
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(hostname: &str, users: &[&str]) -> ListedVolume {
        ListedVolume {
            name: "db".to_owned(),
            node: format!("id-of-{hostname}"),
            hostname: hostname.to_owned(),
            users: users.iter().map(|&user| user.to_owned()).collect(),
            ..ListedVolume::default()
        }
    }

    #[test]
    fn the_first_advice_for_an_unreachable_volume_loses_no_data() {
        let offline = [ListedVolume { status: "unreachable".into(), ..volume("pi-1", &[]) }];
        assert!(
            choose(&offline).unwrap_err().to_string().contains("unreachable: bring the node back")
        );
    }

    #[test]
    fn a_converted_path_selects_its_volume_except_for_removal() {
        let labels = path_labels("path.opt.app", "/opt/app", false);
        let converted = ListedVolume { name: "path.opt.app".into(), labels, ..volume("pi-1", &[]) };
        let copy = ListedVolume { name: "copy".into(), ..converted.clone() };
        let outdated = ListedVolume { name: "/opt/app".into(), ..volume("pi-2", &[]) };
        let listed = vec![copy, converted, outdated];
        assert_eq!(matching(listed.clone(), "/opt/app"), listed[1..2]);
        assert_eq!(removable(listed.clone(), "/opt/app", None).unwrap(), listed[2..]);
        let error = removable(listed[..2].to_vec(), "/opt/app", None).unwrap_err().to_string();
        assert!(error.contains("in volume path.opt.app"), "{error}");
        let error = require(listed, "/opt/app/db", None).unwrap_err().to_string();
        assert!(error.contains("`/opt/app:/db`"), "{error}");
    }

    #[test]
    fn an_ambiguous_name_selects_the_volume_in_use() {
        let both = [volume("pi-1", &[]), volume("pi-2", &["db.1"])];
        assert_eq!(choose(&both).unwrap().hostname, "pi-2");
        assert_eq!(choose(&both[..1]).unwrap().hostname, "pi-1");
        let error = choose(&[volume("pi-1", &[]), volume("pi-2", &[])]).unwrap_err().to_string();
        let copy = ListedVolume { is_unused_copy: true, ..volume("pi-1", &[]) };
        assert_eq!(choose(&[copy, volume("pi-2", &[])]).unwrap().hostname, "pi-2");
        assert!(
            error.contains("pi-1") && error.contains("pi-2") && error.contains("--node"),
            "{error}"
        );
    }
}

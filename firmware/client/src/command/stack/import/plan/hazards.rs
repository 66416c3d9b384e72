//! Warnings about data that an import leaves behind or separates.

use std::{collections::BTreeSet, path::Path};

use anyhow::Result;
use bramble_planner::layer::is_transient;
use serde_json::Value;

use crate::{
    api::{Client, Query, escape},
    command::stack::import::{
        docker::{Container, Docker, Listed},
        mounts::{Mounts, Source},
        project::{Project, items},
    },
};

/// Docker's code for a deleted path.
const DELETED: u64 = 2;
const PATHS_SHOWN: usize = 3;

pub(super) async fn find(
    client: &Client,
    docker: &Docker,
    project: &Project,
    mounts: &Mounts,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for container in project.members.iter().map(|member| &member.container) {
        warnings.extend(match docker.get(&format!("/containers/{}/changes", container.id)).await {
            Ok(changes) => writable_layer(container, &changes),
            Err(error) => Some(format!(
                "cannot check {} for data outside its mounts: {error:#}",
                container.name()
            )),
        });
    }
    // An earlier import has stopped the containers of its project.
    let mut others: Vec<Listed> = docker.get("/containers/json?all=1").await?;
    others.retain(|other| project.members.iter().all(|it| it.container.id != other.id));
    for source in &mounts.sources {
        let (name, path) = (&source.name, &source.tree.path);
        for other in others.iter().filter(|other| shares(other, name, path)) {
            let container = other.names.first().map_or("", |name| name.trim_start_matches('/'));
            let advice = sharing_advice(client, other, source).await.unwrap_or_default();
            warnings.push(format!(
                "container {container} also uses {name}, and will not share the copy{advice}"
            ));
        }
        for outer in
            mounts.sources.iter().filter(|it| it.name != *name && path.starts_with(&it.tree.path))
        {
            warnings
                .push(format!("{name} is inside {}, but their copies are separate", outer.name));
        }
        if let Some(usage) = source
            .usages
            .iter()
            .find(|it| it.slot == 2 && source.usages.len() > 1 && !source.is_stack_file())
        {
            warnings.push(format!(
                "replicas of {} on other nodes will not have {name}: add a placement constraint",
                usage.service
            ));
        }
    }
    Ok(warnings)
}

/// Whether a container mounts a source or a part of it, or writes to a directory that contains it.
fn shares(other: &Listed, name: &str, path: &Path) -> bool {
    other.mounts.iter().any(|mount| {
        let source = Path::new(&mount.source);
        let writes_parent = mount.is_writable && source.is_absolute() && path.starts_with(source);
        mount.name == name || source.starts_with(path) || writes_parent
    })
}

/// A clause that offers the volume into which the import of another container has copied a bind
/// mount. It is found only if that stack has the name of its project.
async fn sharing_advice(client: &Client, other: &Listed, source: &Source) -> Option<String> {
    let label = source.usages.first().filter(|_| !source.is_stack_file())?.mount_label();
    let shared = other.mounts.iter().find(|mount| mount.source == source.name)?;
    let name = other.imported_name()?;
    let path = format!("/services/{}", escape(&name));
    let service: Value = client.get(&path, &Query::new()).await.ok()?;
    let volume = whole_volume_at(&service, &shared.destination)?;
    Some(format!(
        "; service {name} has these files in volume {volume}: to share them, add `--skip {label}`, \
         and then mount that volume there as an external one"
    ))
}

fn whole_volume_at<'a>(service: &'a Value, target: &str) -> Option<&'a str> {
    let mut mounts = items(&service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]);
    let mount = mounts.find(|mount| mount["Type"] == "volume" && mount["Target"] == target)?;
    let is_whole = mount["VolumeOptions"]["Subpath"].as_str().is_none_or(str::is_empty);
    mount["Source"].as_str().filter(|_| is_whole)
}

fn writable_layer(container: &Container, changes: &Value) -> Option<String> {
    let all = items(changes)
        .filter_map(|it| Some((Path::new(it["Path"].as_str()?), it["Kind"] != DELETED)));
    let all = Vec::from_iter(all);
    let parents = BTreeSet::from_iter(all.iter().filter_map(|(path, _)| path.parent()));
    let ignored = Vec::from_iter(container.mounts.iter().map(|it| it.destination.as_str()));
    let written = all.iter().filter(|(path, exists)| {
        *exists
            && !is_transient(path, false)
            && !parents.contains(path)
            && !ignored.iter().any(|it| path.starts_with(it))
    });
    let mut written = Vec::from_iter(written.map(|(path, _)| format!("{path:?}")));
    let more = written.len().saturating_sub(PATHS_SHOWN);
    written.sort();
    written.truncate(PATHS_SHOWN);
    written.extend((more > 0).then(|| format!("and {more} more")));
    (!written.is_empty()).then(|| {
        format!(
            "{} has written files outside its mounts, which are not copied: {}",
            container.name(),
            written.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_writer_of_a_parent_directory_shares_a_source() {
        let is_shared = |source: &str, is_writable: bool| {
            let other = json!({"Mounts": [{"Source": source, "RW": is_writable}]});
            let other: Listed = serde_json::from_value(other).unwrap();
            shares(&other, "/srv/pics", Path::new("/srv/pics"))
        };
        assert!(is_shared("/srv/pics/new", false));
        assert!(is_shared("/srv", true));
        assert!(!is_shared("/", false));
        assert!(!is_shared("/srv/pics-old", true));
        assert!(!is_shared("", true), "a tmpfs has no source");
    }

    #[test]
    fn only_a_whole_volume_is_offered() {
        let mounts = json!([
            {"Type": "volume", "Source": "pics", "Target": "/pics"},
            {"Type": "volume", "Source": "all", "Target": "/part", "VolumeOptions": {"Subpath": "a"}},
            {"Type": "bind", "Source": "/srv", "Target": "/skipped"},
        ]);
        let service = json!({"Spec": {"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}});
        let offered =
            ["/pics", "/part", "/skipped"].map(|target| whole_volume_at(&service, target));
        assert_eq!(offered, [Some("pics"), None, None]);
    }
}

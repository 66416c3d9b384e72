//! Warnings about data that an import leaves behind or separates.

use std::{collections::BTreeSet, path::Path};

use anyhow::Result;
use serde_json::Value;

use crate::command::stack::import::{
    docker::{Container, Docker, Listed},
    mounts::Mounts,
    project::{Project, items},
};

/// Changes below these paths are not user data.
const TEMPORARY: [&str; 8] =
    ["/dev", "/run", "/sbin/docker-init", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp"];
/// Docker's code for a deleted path.
const DELETED: u64 = 2;
const PATHS_SHOWN: usize = 3;

pub(super) async fn find(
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
    let mut others: Vec<Listed> = docker.get("/containers/json").await?;
    others.retain(|other| project.members.iter().all(|it| it.container.id != other.id));
    for source in &mounts.sources {
        let (name, path) = (&source.name, &source.tree.path);
        for other in &others {
            if other
                .mounts
                .iter()
                .any(|it| it.name == *name || Path::new(&it.source).starts_with(path))
            {
                let other = other.names.first().map_or("", |it| it.trim_start_matches('/'));
                warnings.push(format!(
                    "container {other} also uses {name}, and will not share the copy"
                ));
            }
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

fn writable_layer(container: &Container, changes: &Value) -> Option<String> {
    let all = items(changes)
        .filter_map(|it| Some((Path::new(it["Path"].as_str()?), it["Kind"] != DELETED)));
    let all = Vec::from_iter(all);
    let parents = BTreeSet::from_iter(all.iter().filter_map(|(path, _)| path.parent()));
    let ignored =
        Vec::from_iter(container.mounts.iter().map(|it| it.destination.as_str()).chain(TEMPORARY));
    let written = all.iter().filter(|(path, exists)| {
        *exists && !parents.contains(path) && !ignored.iter().any(|it| path.starts_with(it))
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

//! The first step of every plan and deployment: the leader lays out the stack's volumes, and the
//! side that has the files packs them. Nothing is changed yet.

use std::{collections::BTreeMap, fmt::Display, path::Path};

use bramble_api_types::{
    ErrorDetail,
    stack::{Layout, LayoutRequest, LocalPath, PathKind},
};
use bramble_cluster::{CONTENT_LABEL, DIRECTORY_LABEL};

use super::{
    Cluster,
    content::{ContentImage, FileData, FileTree, describe},
};
use crate::stack::{STACK_LABEL, socket_scope};
use crate::{
    ComposeError, Files,
    stack::{CONFIG_BYTES, Stack},
};

/// The part of a layout request that may describe files.
const DESCRIPTION_BYTES: usize = 512 << 10;

/// Returns the stack as it is deployed, and the images to upload before its services change.
///
/// # Errors
/// If a file cannot be sent, or the deployment would separate a service from its data.
pub async fn prepare<C: Cluster>(
    cluster: &C,
    mut stack: Stack,
    files: &(impl Files + FileTree),
) -> Result<(Stack, Vec<ContentImage>), C::Error> {
    if stack.services.iter().any(socket_scope::is_undecided) {
        let deployed = cluster.services(&format!("{STACK_LABEL}={}", stack.name)).await?;
        socket_scope::label(&mut stack.services, &deployed);
    }
    let paths = local_paths(&stack, files)?;
    let request = LayoutRequest {
        services: stack.services.clone(),
        paths,
        volumes_from: stack.volumes_from.clone(),
        resolve_image: stack.resolve_image,
        pull_policies: stack.pull_policies.clone(),
    };
    let images = match cluster.layout(&stack.name, &request).await? {
        Some(layout) => apply(&mut stack, layout, files)?,
        None => {
            let mut paths = request.paths.iter();
            if let Some((source, _)) = paths.find(|(_, it)| it.kind != PathKind::SmallFile) {
                let reason = "the cluster runs an earlier release: update all nodes first";
                return Err(cannot_send(&stack, source, reason).into());
            }
            Vec::new()
        }
    };
    let access = |path: &Path| Some(files.entry(path).ok()??.access);
    Ok((stack.with_mounted_files(files, access)?, images))
}

fn local_paths(
    stack: &Stack,
    files: &impl FileTree,
) -> Result<BTreeMap<String, LocalPath>, ComposeError> {
    let mut paths = BTreeMap::new();
    for (source, relative) in &stack.relative_paths {
        let entry = files.entry(Path::new(source));
        let entry = entry.map_err(|error| cannot_send(stack, source, error))?;
        let kind = match &entry {
            None => PathKind::Missing,
            Some(entry) if entry.data == FileData::Directory => PathKind::Directory,
            Some(entry) if (1..=CONFIG_BYTES as u64).contains(&entry.size()) => PathKind::SmallFile,
            Some(_) => PathKind::File,
        };
        let identity = entry.map(|entry| entry.identity).unwrap_or_default();
        // Packing reports the errors, if these files are sent at all.
        let files = describe(files, source, DESCRIPTION_BYTES / stack.relative_paths.len())
            .unwrap_or_default();
        paths.insert(
            source.clone(),
            LocalPath { relative: relative.clone(), kind, identity, files },
        );
    }
    Ok(paths)
}

fn apply(
    stack: &mut Stack,
    layout: Layout,
    files: &impl FileTree,
) -> Result<Vec<ContentImage>, ComposeError> {
    if let Some((service, reason)) = layout.refusal {
        let detail = layout.refusal_detail.unwrap_or_else(|| ErrorDetail::decode_legacy(&reason));
        return Err(stack.refuse(&service, reason).with_detail(detail));
    }
    let mut images = BTreeMap::new();
    for (directory, sources) in &layout.contents {
        let image = ContentImage::pack(files, sources).map_err(|error| {
            let advice = "move it aside, and copy data to its volume with `bramble volume cp`";
            let source = sources.values().next().unwrap_or(directory);
            cannot_send(stack, source, format!("{error}; {advice}"))
        })?;
        images.insert(directory, image);
    }
    stack
        .services
        .sort_by_cached_key(|spec| layout.services.iter().position(|it| spec.name == it.0));
    for (service, (_, mut mounts)) in stack.services.iter_mut().zip(layout.services) {
        for options in mounts.iter_mut().filter_map(|mount| mount.volume_options.as_mut()) {
            if let Some(image) = options.labels.get(DIRECTORY_LABEL).and_then(|it| images.get(it)) {
                let digest = image.digest.to_string();
                options.labels.insert(CONTENT_LABEL.to_owned(), digest);
            }
        }
        service.task_template.container_spec.mounts = mounts;
        if let Some(image) = layout.images.get(&service.name) {
            service.task_template.container_spec.image.clone_from(image);
        }
    }
    stack.adoptions = layout.adoptions;
    stack.warnings.extend(layout.warnings);
    Ok(images.into_values().collect())
}

/// An error at the first service that mounts `source`.
fn cannot_send(stack: &Stack, source: &str, reason: impl Display) -> ComposeError {
    let service = stack.services.iter().find(|service| {
        service.task_template.container_spec.mounts.iter().any(|mount| mount.source == source)
    });
    let name = service.map_or("", |service| &service.name);
    let path = stack.relative_paths.get(source).map_or(source, String::as_str);
    stack
        .refuse(name, format!("cannot send {path}: {reason}"))
        .with_detail(ErrorDetail::key("volumes"))
}

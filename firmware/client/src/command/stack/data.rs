//! Supplies data to a stack's mounts before their first use.

#[cfg(target_os = "linux")]
pub(super) mod tree;

use std::{
    io,
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    ErrorDetail,
    initial_data::{DataPlan, DataRequest, DataVolume, SuppliedData},
};
use bramble_compose::{
    ComposeError, Files,
    deploy::{FileData, FileEntry, FileTree, check, prepare},
    stack::Stack,
};
use hyper::Method;

use super::sources::Disk;
use crate::{
    api::{Client, Query, is_unknown_route, json_body},
    command::{
        human::decimal_size,
        output::{print, warn},
        transfer::{body, open, progress},
    },
};

/// A value of `--data`.
#[derive(Debug, Clone)]
pub(super) struct Supply {
    service: String,
    target: String,
    path: PathBuf,
}

/// The local files, and an empty one in place of each missing file that is supplied.
struct WithPlaceholders<'a>(&'a Disk, Vec<&'a Path>);

impl FromStr for Supply {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts =
            text.split_once('=').and_then(|(mount, path)| Some((mount.split_once(':')?, path)));
        let parts = parts.filter(|((_, target), path)| target.starts_with('/') && !path.is_empty());
        let ((service, target), path) = parts.ok_or("expected SERVICE:/TARGET=PATH")?;
        Ok(Self { service: service.to_owned(), target: target.to_owned(), path: path.into() })
    }
}

/// Has the leader name the volumes of a stack and choose their node.
pub(super) async fn plan(client: &Client, stack: &str, request: &DataRequest) -> Result<DataPlan> {
    let path = super::waiting::path(stack, "data-plan");
    let plan = client.call(Method::POST, &path, &Query::new(), json_body(request)?).await;
    plan.map_err(explain_missing_route)
}

/// Fills the volumes of a stack. Nothing is sent unless it is valid and all of them accept data.
pub(super) async fn supply(
    client: &Client,
    (stack, disk): (&Stack, &Disk),
    supplies: &[Supply],
    prune: bool,
    is_quiet: bool,
) -> Result<()> {
    if supplies.is_empty() {
        return Ok(());
    }
    let stack = draft(client, stack, disk, supplies).await?;
    check(client, &stack, prune, &[]).await?;
    let request = DataRequest { services: stack.services.clone(), ..DataRequest::default() };
    let plan = plan(client, &stack.name, &request).await?;
    let mut volumes = Vec::new();
    for supply in supplies {
        let volume = supply.volume(&plan).with_context(|| supply.failure())?;
        ensure!(!volumes.contains(&volume), "--data names volume {} twice", volume.volume);
        volumes.push(volume);
    }
    for (supply, volume) in supplies.iter().zip(volumes) {
        let sent = supply.send(client, volume, is_quiet).await.with_context(|| supply.failure())?;
        warn(&sent.warnings);
        print(&format!("{}\n", describe(volume, &sent)))?;
    }
    Ok(())
}

/// The result of an upload, in one line.
pub(super) fn describe(volume: &DataVolume, sent: &SuppliedData) -> String {
    let (size, plural) = (decimal_size(sent.bytes), if sent.files == 1 { "" } else { "s" });
    format!(
        "Filled volume {} on {}: {} file{plural}, {size}",
        volume.volume, volume.hostname, sent.files
    )
}

/// Lays out a stack before its data exists. Its warnings about empty volumes do not apply.
async fn draft(client: &Client, stack: &Stack, disk: &Disk, supplies: &[Supply]) -> Result<Stack> {
    let mut files = WithPlaceholders(disk, Vec::new());
    loop {
        let error = match prepare(client, stack.clone(), &files).await {
            Ok((draft, _)) => return Ok(draft),
            Err(error) => error,
        };
        let is_missing = |path: &String| {
            error
                .downcast_ref::<ComposeError>()
                .is_some_and(|it| it.detail == ErrorDetail::MissingFile(path.clone()))
        };
        let mut sources = supplies.iter().filter_map(|supply| supply.source(stack));
        let missing =
            sources.find(|source| stack.relative_paths.get(*source).is_some_and(is_missing));
        let missing = missing.map(Path::new).filter(|path| !files.1.contains(path));
        files.1.push(missing.ok_or(error)?);
    }
}

fn explain_missing_route(error: anyhow::Error) -> anyhow::Error {
    match is_unknown_route(&error) {
        true => anyhow::anyhow!("the cluster runs an earlier release: update all nodes first"),
        false => error,
    }
}

impl Files for WithPlaceholders<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.read(path)
    }
}

impl FileTree for WithPlaceholders<'_> {
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>> {
        if !self.1.contains(&path) {
            return self.0.entry(path);
        }
        Ok(Some(FileEntry {
            data: FileData::InMemory(Vec::new()),
            ..FileEntry::implied_directory()
        }))
    }

    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>> {
        self.0.children(path, limit)
    }
}

impl Supply {
    /// The source of its mount before the layout.
    fn source<'a>(&self, stack: &'a Stack) -> Option<&'a str> {
        let name = format!("{}_{}", stack.name, self.service);
        let service = stack.services.iter().find(|service| service.name == name)?;
        let mut mounts = service.task_template.container_spec.mounts.iter();
        mounts.find(|mount| mount.target == self.target).map(|mount| mount.source.as_str())
    }

    fn failure(&self) -> String {
        format!("cannot supply {} to {}:{}", self.path.display(), self.service, self.target)
    }

    fn volume<'a>(&self, plan: &'a DataPlan) -> Result<&'a DataVolume> {
        if self.path.as_os_str() != "-" {
            self.path.metadata()?;
        }
        let found = plan.find(&self.service, 1, &self.target).or_else(|| {
            let (service, slot) = self.service.rsplit_once('.')?;
            plan.find(service, slot.parse().ok()?, &self.target)
        });
        let (volume, mount) = found.with_context(|| {
            let mounts = plan.volumes.iter().flat_map(|volume| &volume.mounts);
            let mounts = Vec::from_iter(mounts.map(|it| format!("{}:{}", it.service, it.target)));
            match mounts.is_empty() {
                true => {
                    "the stack has no volumes, or the image that declares them could not be read"
                        .to_owned()
                }
                false => {
                    format!("no volume is mounted there: expected one of {}", mounts.join(", "))
                }
            }
        })?;
        ensure!(!volume.upload.is_empty(), "{}", volume.reason);
        ensure!(
            mount.subpath.is_empty() || volume.file.is_some(),
            "it is the part {} of volume {}: supply a mount of the whole volume",
            mount.subpath,
            volume.volume
        );
        ensure!(volume.file.is_none() || !self.path.is_dir(), "the mount is a single file");
        Ok(volume)
    }

    async fn send(
        &self,
        client: &Client,
        volume: &DataVolume,
        is_quiet: bool,
    ) -> Result<SuppliedData> {
        #[cfg(target_os = "linux")]
        if self.path.is_dir() || (volume.file.is_some() && self.path.is_file()) {
            let tree = tree::Tree { path: self.path.canonicalize()?, excluded: Vec::new() };
            return tree.send(client, volume, (&tree.summarize().await?, ""), is_quiet).await;
        }
        ensure!(!self.path.is_dir(), "a directory can be sent only from Linux: use a tar archive");
        let (reader, length) = open(&self.path).await?;
        let bar = progress(length, is_quiet);
        let sent =
            client.call(Method::PUT, &volume.upload, &Query::new(), body(reader, &bar)).await;
        bar.finish_and_clear();
        sent.map_err(explain_missing_route)
    }
}

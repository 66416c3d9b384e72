//! Supplies data to a stack's mounts before their first use.

#[cfg(target_os = "linux")]
pub(super) mod tree;

use std::{path::PathBuf, str::FromStr};

use anyhow::{Context, Result, ensure};
use bramble_api_types::initial_data::{DataPlan, DataRequest, DataVolume, SuppliedData};
use bramble_compose::stack::Stack;
use hyper::Method;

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

/// Fills the volumes of a prepared stack. Nothing is sent unless all of them accept data.
pub(super) async fn supply(
    client: &Client,
    stack: &Stack,
    supplies: &[Supply],
    is_quiet: bool,
) -> Result<()> {
    if supplies.is_empty() {
        return Ok(());
    }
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

fn explain_missing_route(error: anyhow::Error) -> anyhow::Error {
    match is_unknown_route(&error) {
        true => anyhow::anyhow!("the cluster runs an earlier release: update all nodes first"),
        false => error,
    }
}

impl Supply {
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
                true => "the stack has no volumes".to_owned(),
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

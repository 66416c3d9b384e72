//! Builds the image of a service from the files of an API request.

use std::{io, path::Path, sync::Arc};

use bramble_api_types::ErrorDetail;
use bramble_build::{BuildRequest, Output, RunNetwork};
use bramble_cluster::chain;
use bramble_compose::{Files, stack::ImageBuild};

use super::sources::Directory;
use crate::{Control, images};

/// The Dockerfile's name in the archive if it is inline or outside the context.
const ADDED_DOCKERFILE: &str = ".dockerfile.compose";

/// A build request and the archive of its files.
pub(super) struct Context {
    request: BuildRequest,
    archive: Vec<u8>,
}

impl Context {
    pub(super) fn new(
        build: &ImageBuild,
        files: &Directory,
    ) -> Result<Self, (String, ErrorDetail)> {
        let key = || ErrorDetail::key("build");
        let names: Result<_, _> = build.tags.iter().map(|tag| tag.parse()).collect();
        let mut request = BuildRequest {
            dockerfile: build.dockerfile.clone(),
            names: names.map_err(|error: bramble_cluster::ParseImageNameError| {
                (error.to_string(), key())
            })?,
            arguments: build.args.clone().into_iter().map(|(name, it)| (name, Some(it))).collect(),
            target: build.target.clone(),
            labels: build.labels.clone(),
            has_no_cache: build.no_cache,
            is_pulled: build.pull,
            ..BuildRequest::default()
        };
        request.network = match build.network.as_str() {
            "none" => RunNetwork::Nothing,
            "host" => RunNetwork::Host,
            _ => request.network,
        };
        let hosts = build.extra_hosts.iter().filter_map(|host| host.split_once(':'));
        request.run_options.hosts =
            hosts.map(|(name, address)| format!("{address} {name}")).collect();
        if !build.context.starts_with('/') {
            request.remote.clone_from(&build.context);
            return Ok(Self { request, archive: Vec::new() });
        }
        let archive = archive(build, files, &mut request.dockerfile);
        let archive = archive.map_err(|error| {
            let path = Path::new(&build.context).join(&build.dockerfile);
            let detail = match error.kind() {
                io::ErrorKind::NotFound => ErrorDetail::MissingFile(path.display().to_string()),
                _ => key(),
            };
            (format!("cannot build {}: {error}", build.dockerfile), detail)
        })?;
        Ok(Self { request, archive })
    }

    /// Builds the image on this node.
    pub(super) async fn build(self, control: &Arc<Control>) -> Result<(), String> {
        let names = self.request.names.iter().cloned().collect();
        let build = control.builder.prepare(self.request, io::Cursor::new(self.archive)).await;
        let build = build.map_err(|error| chain(&error))?;
        let (output, mut progress) = Output::new();
        bramble_threads::spawn(async move { while progress.recv().await.is_some() {} });
        let find = images::for_build(Arc::clone(control), images::logins::Logins::default());
        let image = build
            .run(find, output)
            .await
            .map_err(|error| format!("the build failed: {}", chain(&error)))?;
        images::edit::publish_tags(control, image.digest, &names).await;
        Ok(())
    }
}

fn archive(build: &ImageBuild, files: &Directory, dockerfile: &mut String) -> io::Result<Vec<u8>> {
    let (root, mut archive) = (Path::new(&build.context), tar::Builder::new(Vec::new()));
    let mut append = |path: &Path, mode: u32, content: Option<&[u8]>| {
        let mut header = tar::Header::new_gnu();
        if content.is_none() {
            header.set_entry_type(tar::EntryType::Directory);
        }
        let content = content.unwrap_or_default();
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content)
    };
    for path in files.below(root) {
        let source = root.join(path);
        let Some(entry) = files.stored(&source) else { continue };
        let content = entry.is_file().then(|| files.read(&source)).transpose()?;
        append(path, entry.access.mode, content.as_deref())?;
    }
    if !files.below(root).any(|path| path == Path::new(dockerfile.trim_start_matches("./"))) {
        let inline = build.inline.clone().map(|text| Ok(text.into_bytes()));
        let text = inline.unwrap_or_else(|| files.read(&root.join(&*dockerfile)))?;
        append(Path::new(ADDED_DOCKERFILE), 0o644, Some(text.as_slice()))?;
        ADDED_DOCKERFILE.clone_into(dockerfile);
    }
    archive.into_inner()
}

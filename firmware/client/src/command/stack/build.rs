//! Builds the image of a Compose service with `POST /build`.

use std::{
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read, Write},
    path::{MAIN_SEPARATOR, Path, PathBuf},
    time::UNIX_EPOCH,
};

use anyhow::{Context, Result, bail, ensure};
use bramble_compose::stack::ImageBuild;
use bramble_units::Ignore;
use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::{
    Method,
    body::{Frame, Incoming},
};
use serde::{Deserialize, de::IgnoredAny};
use tar::{Builder, EntryType, Header};
use tokio::sync::{mpsc, oneshot};

use crate::api::{Body, Client, Query, lines::Lines, no_body};

const IGNORE_FILE: &str = ".dockerignore";
/// The archive's name for a Dockerfile that is inline or outside the context.
const ADDED_DOCKERFILE: &str = ".dockerfile.bramble";
const CHUNK_BYTES: usize = 64 << 10;
/// Chunks that are read ahead of the upload.
const QUEUED_CHUNKS: usize = 4;
/// The longest line of a response.
const LINE_BYTES: usize = 8 << 20;

/// Builds and tags the image. Prints the output to stderr; if `is_quiet`, only after a failure.
pub(super) async fn build(client: &Client, build: &ImageBuild, is_quiet: bool) -> Result<()> {
    request(client, build, is_quiet).await.with_context(|| failure(build))
}

/// Verifies that a local context and its Dockerfile exist.
pub(super) fn check(build: &ImageBuild) -> Result<()> {
    LocalContext::open(build).map(drop).with_context(|| failure(build))
}

fn failure(build: &ImageBuild) -> String {
    format!("cannot build service {}", build.service)
}

fn unreadable(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

async fn request(client: &Client, build: &ImageBuild, is_quiet: bool) -> Result<()> {
    let query = Query::new()
        .with("buildargs", serde_json::to_string(&build.args)?)
        .with("labels", serde_json::to_string(&build.labels)?)
        .with("target", &build.target)
        .with("networkmode", &build.network)
        .with_flag("nocache", build.no_cache)
        .with_flag("pull", build.pull)
        .with_flag("q", is_quiet);
    let query = build.tags.iter().fold(query, |query, tag| query.with("t", tag));
    let query = build.extra_hosts.iter().fold(query, |query, host| query.with("extrahosts", host));
    let (report, mut read_error) = oneshot::channel();
    let (query, body) = match LocalContext::open(build)? {
        Some(context) => (query.with("dockerfile", &context.name), context.stream(report)),
        None => {
            (query.with("remote", &build.context).with("dockerfile", &build.dockerfile), no_body())
        }
    };
    match client.send(Method::POST, "/build", &query, body).await {
        Ok(response) => follow(response.into_body(), is_quiet).await,
        Err(error) => Err(read_error.try_recv().unwrap_or(error)),
    }
}

/// One line of the response.
#[derive(Deserialize)]
struct Message {
    stream: Option<String>,
    error: Option<String>,
    /// The ID of the finished image.
    aux: Option<IgnoredAny>,
}

async fn follow(body: Incoming, is_quiet: bool) -> Result<()> {
    let mut lines = Lines::of(body, LINE_BYTES);
    let mut is_built = false;
    while let Some(message) = lines.next::<Message>().await? {
        if let Some(error) = message.error {
            bail!(error);
        }
        let text = message.stream.unwrap_or_default();
        // A quiet build sends either the image ID, or its output followed by the error.
        if message.aux.is_some() || (is_quiet && text.starts_with("sha256:")) {
            is_built = true;
        } else {
            // A closed stderr must not cancel the build.
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }
    ensure!(is_built, "the build ended without an image");
    Ok(())
}

/// A build context on this computer.
struct LocalContext {
    root: PathBuf,
    /// The Dockerfile's path in the archive.
    name: String,
    dockerfile: Vec<u8>,
    /// The archive's `.dockerignore`. The node deletes that file and the Dockerfile if they match.
    rules: String,
}

impl LocalContext {
    /// Reads the Dockerfile and the ignore rules. Returns `None` for a URL.
    fn open(build: &ImageBuild) -> Result<Option<Self>> {
        let root = Path::new(&build.context);
        if !root.is_absolute() {
            ensure!(build.inline.is_none(), "dockerfile_inline requires a local build context");
            return Ok(None);
        }
        ensure!(root.is_dir(), "build context {} is not a directory", root.display());
        let file = if build.dockerfile.is_empty() { "Dockerfile" } else { &build.dockerfile };
        let (path, own_rules) = (root.join(file), root.join(format!("{file}{IGNORE_FILE}")));
        let root = root.canonicalize().with_context(|| unreadable(root))?;
        let (dockerfile, name, own_rules) = match &build.inline {
            Some(text) => (text.clone().into_bytes(), None, None),
            None => {
                let text = fs::read(&path).with_context(|| unreadable(&path))?;
                let path = path.canonicalize().with_context(|| unreadable(&path))?;
                (text, path.strip_prefix(&root).ok().map(slashed), read_optional(&own_rules)?)
            }
        };
        let mut rules = match own_rules {
            Some(rules) => format!("{rules}\n{IGNORE_FILE}"),
            None => read_optional(&root.join(IGNORE_FILE))?.unwrap_or_else(|| IGNORE_FILE.into()),
        };
        if name.is_none() {
            rules = format!("{rules}\n{ADDED_DOCKERFILE}\n");
        }
        let name = name.unwrap_or_else(|| ADDED_DOCKERFILE.to_owned());
        Ok(Some(Self { root, name, dockerfile, rules }))
    }

    /// Archives the context while it is uploaded. A read error goes to `report` and aborts the body.
    fn stream(self, report: oneshot::Sender<anyhow::Error>) -> Body {
        let (sender, mut receiver) = mpsc::channel::<io::Result<Frame<Bytes>>>(QUEUED_CHUNKS);
        bramble_threads::spawn(bramble_threads::blocking(move || {
            let upload = BufWriter::with_capacity(CHUNK_BYTES, Upload(sender.clone()));
            let mut archive = Builder::new(upload);
            // Abort before `archive` is dropped: its trailer would make a partial context valid.
            if let Err(error) = self.write(&mut archive)
                && !sender.is_closed()
            {
                let _ = report.send(error);
                let _ = sender.blocking_send(Err(io::Error::other("incomplete build context")));
            }
        }));
        let frames = futures_util::stream::poll_fn(move |task| receiver.poll_recv(task));
        Body::new(StreamBody::new(frames))
    }

    fn write(&self, archive: &mut Builder<impl Write>) -> Result<()> {
        let ignore = Ignore::parse(&self.rules);
        let mut directories = vec![self.root.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(&directory).with_context(|| unreadable(&directory))? {
                let entry = entry.with_context(|| unreadable(&directory))?;
                let path = entry.path();
                let relative = path.strip_prefix(&self.root)?;
                let name = slashed(relative);
                let is_included = !ignore.is_ignored(&name);
                if is_included && name != self.name && name != IGNORE_FILE {
                    append(archive, &path, relative).with_context(|| unreadable(&path))?;
                }
                if (is_included || ignore.may_include_below(&name)) && entry.file_type()?.is_dir() {
                    directories.push(path);
                }
            }
        }
        let dockerfile = (self.name.as_str(), self.dockerfile.as_slice());
        for (name, content) in [dockerfile, (IGNORE_FILE, self.rules.as_bytes())] {
            let mut header = new_header(0o644);
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, name, content)?;
        }
        archive.finish()?;
        Ok(archive.get_mut().flush()?)
    }
}

/// Passes written bytes to the request body.
struct Upload(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.blocking_send(Ok(Frame::data(Bytes::copy_from_slice(bytes)))) {
            Ok(()) => Ok(bytes.len()),
            Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Appends a file, directory or symbolic link. Sockets, pipes and devices are skipped.
fn append(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    let mut header = new_header(mode(&metadata));
    header.set_mtime(metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    if metadata.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        archive.append_data(&mut header, name, io::empty())?;
    } else if metadata.is_file() {
        header.set_size(metadata.len());
        let mut content = File::open(path)?.take(metadata.len());
        archive.append_data(&mut header, name, &mut content)?;
        ensure!(content.limit() == 0, "the file was truncated during the upload");
    }
    Ok(())
}

/// The header of an empty file that root owns.
fn new_header(mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

#[cfg(unix)]
fn mode(metadata: &Metadata) -> u32 {
    std::os::unix::fs::MetadataExt::mode(metadata) & 0o7777
}

/// Windows has no executable bit, so every file gets one, as with `docker build`.
#[cfg(not(unix))]
fn mode(_: &Metadata) -> u32 {
    0o755
}

fn slashed(path: &Path) -> String {
    path.to_string_lossy().replace(MAIN_SEPARATOR, "/")
}

fn read_optional(path: &Path) -> Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| unreadable(path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sorted paths in the uploaded archive.
    async fn uploaded(build: &ImageBuild) -> Result<String> {
        let body = LocalContext::open(build)?.context("not local")?.stream(oneshot::channel().0);
        let bytes = http_body_util::BodyExt::collect(body).await?.to_bytes();
        let mut archive = tar::Archive::new(&bytes[..]);
        let mut names = Vec::new();
        for entry in archive.entries()? {
            names.push(slashed(&entry?.path()?));
        }
        names.sort();
        Ok(names.join(" "))
    }

    #[tokio::test]
    async fn the_archive_has_the_dockerfile_and_no_ignored_files() -> Result<()> {
        let parent = tempfile::tempdir()?;
        let root = parent.path().join("app");
        fs::create_dir_all(root.join("data"))?;
        for name in ["Dockerfile", "main", "data/keep", "data/secret", "../outside"] {
            fs::write(root.join(name), "FROM scratch")?;
        }
        fs::write(root.join(IGNORE_FILE), "Dockerfile\ndata\n!data/keep")?;
        let mut build = ImageBuild { context: root.display().to_string(), ..ImageBuild::default() };
        assert_eq!(uploaded(&build).await?, ".dockerignore Dockerfile data/keep main");
        build.dockerfile = "../outside".to_owned();
        assert_eq!(uploaded(&build).await?, ".dockerfile.bramble .dockerignore data/keep main");
        fs::write(root.join("../outside.dockerignore"), "*")?;
        assert_eq!(uploaded(&build).await?, ".dockerfile.bramble .dockerignore");
        Ok(())
    }

    #[test]
    fn check_requires_a_local_context_and_dockerfile_to_exist() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().display().to_string();
        for (context, is_inline, is_valid) in [
            (root.clone(), false, false),
            (format!("{root}/missing"), true, false),
            (root, true, true),
            ("https://example.com/app.git".to_owned(), false, true),
            ("https://example.com/app.git".to_owned(), true, false),
        ] {
            let inline = is_inline.then(|| "FROM scratch".to_owned());
            let build = ImageBuild { context, inline, ..ImageBuild::default() };
            assert_eq!(check(&build).is_ok(), is_valid, "{build:?}");
        }
        Ok(())
    }
}

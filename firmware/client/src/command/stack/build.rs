//! Builds the image of a Compose service with `POST /build`.

use std::{
    fs,
    io::{self, Write},
    path::{MAIN_SEPARATOR, Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use bramble_compose::stack::ImageBuild;
use bramble_units::Ignore;
use hyper::{Method, body::Incoming};
use serde::{Deserialize, de::IgnoredAny};
use tar::Builder;
use tokio::sync::oneshot;

use crate::{
    api::{Body, Client, Query, lines::Lines, no_body},
    command::archive::{self, append, new_header},
};

const IGNORE_FILE: &str = ".dockerignore";
/// The archive's name for a Dockerfile that is inline or outside the context.
const ADDED_DOCKERFILE: &str = ".dockerfile.bramble";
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
        archive::stream(move |archive| self.write(archive), |error| drop(report.send(error)))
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
        Ok(())
    }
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

//! `bramble image …`

mod pull;
#[cfg(target_os = "linux")]
pub(super) mod whoami;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    image::{DeletedImage, ImageSummary, ImagesPruned},
    node::Node,
    system::{DiskUsage, StreamMessage},
};
use clap::Subcommand;
use hyper::Method;
use tokio::io::DuplexStream;

use super::{
    human::{ago, decimal_size, short_id},
    output::{InspectFormat, ListFormat, Table, print, warn_of_unanswered},
    prompt::is_confirmed,
    transfer::{Reader, body, open, progress},
};
use crate::api::{Client, Query, collect, escape};

/// The subcommands of `bramble image`.
#[derive(Debug, Subcommand)]
pub enum Image {
    /// List images and their disk usage on each node
    #[command(alias = "list")]
    Ls {
        /// List only the images on this node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Download an image from a registry
    Pull(pull::Pull),
    /// Load images from an archive (docker save or OCI) or an OCI layout directory
    Load {
        /// Archive or directory (`-` for an archive on standard input)
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Same as FILE, as in `docker load`
        #[arg(short, long, value_name = "FILE", conflicts_with = "file")]
        input: Option<PathBuf>,
        /// Suppress progress output
        #[arg(short, long)]
        quiet: bool,
    },
    /// Write the built-in whoami image, built from this binary, to an archive
    #[cfg(target_os = "linux")]
    Whoami {
        /// Output file
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Show detailed information on images
    Inspect {
        /// Names or digests
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Remove images from all nodes
    #[command(alias = "remove")]
    Rm {
        /// Names or digests
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        /// Remove only from this node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Remove images even if stopped containers use them, or a checkpoint or the trash needs them
        #[arg(short, long)]
        force: bool,
    },
    /// Remove unused images from all nodes
    Prune {
        /// Remove all unused images, not just dangling ones
        #[arg(short, long)]
        all: bool,
        /// Remove only from this node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Filter by label, label! (key=value) or until (24h: older than a day)
        #[arg(long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
    },
}

impl Image {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { node, format } => list(client, node.as_deref(), &format).await,
            Self::Pull(pull) => pull.run(client).await,
            Self::Load { file, input, quiet } => {
                let file = input.unwrap_or(file);
                load(client, &file, quiet).await?.iter().try_for_each(|line| print(line))
            }
            #[cfg(target_os = "linux")]
            Self::Whoami { output } => whoami::write(&output),
            Self::Inspect { images, format } => {
                let paths = images.iter().map(|name| format!("/images/{}/json", escape(name)));
                format.inspect(client, paths, &Query::new()).await
            }
            Self::Rm { images, node, force } => {
                for name in &images {
                    let query = Query::new()
                        .with_optional("node", node.as_deref())
                        .with_flag("force", force);
                    client.delete(&format!("/images/{}", escape(name)), &query).await?;
                    print(&format!("Untagged: {name}\n"))?;
                }
                Ok(())
            }
            Self::Prune { all, node, mut filters, force } => {
                let kind = if all { "unused" } else { "dangling" };
                let scope = node.as_ref().map_or_else(|| "all nodes".to_owned(), Clone::clone);
                let question = format!("All {kind} images will be removed from {scope}. Continue?");
                if !force && !is_confirmed(&question, "--force")? {
                    return Ok(());
                }
                filters.extend(all.then(|| "dangling=false".to_owned()));
                let query =
                    Query::new().with_optional("node", node.as_deref()).with_filters(&filters)?;
                print(&describe_pruned(&client.post("/images/prune", &query, &()).await?))
            }
        }
    }
}

fn describe_pruned(pruned: &ImagesPruned) -> String {
    let line = |image: &DeletedImage| match image {
        DeletedImage::Untagged(name) => format!("Untagged: {name}\n"),
        DeletedImage::Deleted(digest) => format!("Deleted: {digest}\n"),
    };
    let lines: String = pruned.images_deleted.iter().map(line).collect();
    format!("{lines}Total reclaimed space: {}\n", decimal_size(pruned.space_reclaimed))
}

async fn list(client: &Client, node: Option<&str>, format: &ListFormat) -> Result<()> {
    let query = Query::new().with_optional("node", node).with("shared-size", "1");
    let listed = client.get_partial::<Vec<ImageSummary>>("/images/json", &query).await?;
    warn_of_unanswered(&listed.unanswered);
    let images = listed.value;
    let mut table = Table::new(&[
        ("REPOSITORY", "Repository"),
        ("TAG", "Tag"),
        ("IMAGE ID", "ShortID"),
        ("CREATED", "CreatedSince"),
        ("SIZE", "Size"),
        ("SHARED", "SharedSize"),
        ("NODES", "Boards"),
    ]);
    let disks = match format.quiet || format.format.is_some() {
        true => String::new(),
        false => disks(client, &images).await?,
    };
    let now = jiff::Timestamp::now();
    for image in images {
        let none = vec!["<none>:<none>".to_owned()];
        let names = if image.repo_tags.is_empty() { &none } else { &image.repo_tags };
        for name in names {
            let (repository, tag) = name.rsplit_once(':').unwrap_or((name, "<none>"));
            let created = jiff::Timestamp::from_second(image.created)
                .ok()
                .filter(|_| image.created > 0)
                .map_or_else(|| "N/A".to_owned(), |created| ago(&created.to_string(), now));
            let id = if format.no_trunc { image.id.as_str() } else { short_id(&image.id) };
            table.row([
                ("Repository", repository.to_owned()),
                ("Tag", tag.to_owned()),
                ("ShortID", id.to_owned()),
                ("ID", image.id.clone()),
                ("CreatedSince", created),
                ("Size", decimal_size(u64::try_from(image.size).unwrap_or(0))),
                ("SharedSize", decimal_size(u64::try_from(image.shared_size).unwrap_or(0))),
                ("Boards", image.holders.len().to_string()),
            ]);
        }
    }
    table.print(format)?;
    print(&disks)
}

/// Image disk usage per node. Shared layers count once, so it is less than the sum of the sizes.
async fn disks(client: &Client, images: &[ImageSummary]) -> Result<String> {
    let holders: BTreeSet<&String> = images.iter().flat_map(|image| &image.holders).collect();
    // A standalone node has no node list.
    let nodes: Vec<Node> = client.get("/nodes", &Query::new()).await.unwrap_or_default();
    let mut disks = Vec::new();
    for holder in holders {
        let query = Query::new().with("node", holder).with("type", "image");
        let usage: DiskUsage = client.get("/system/df", &query).await?;
        let bytes = decimal_size(usage.layers_size);
        let node = nodes.iter().find(|node| node.id == *holder);
        disks.push(match node {
            Some(node) => format!("{bytes} on {}", node.description.hostname),
            None => bytes,
        });
    }
    disks.sort_unstable();
    Ok(match disks.is_empty() {
        true => String::new(),
        false => format!("\nDisk usage (shared layers counted once): {}\n", disks.join(", ")),
    })
}

/// Loads an archive without showing anything.
pub async fn load_quietly(client: &Client, file: &Path) -> Result<()> {
    load(client, file, true).await.map(|_| ())
}

async fn load(client: &Client, file: &Path, is_quiet: bool) -> Result<Vec<String>> {
    let (reader, length): (Reader, _) = match file.is_dir() {
        true => (Box::new(layout_archive(file)?), None),
        false => open(file).await?,
    };
    let bar = progress(length, is_quiet);
    let query = Query::new().with("quiet", "1");
    let sent = client.send(Method::POST, "/images/load", &query, body(reader, &bar)).await;
    let response = sent.inspect_err(|_| bar.abandon())?;
    bar.finish_and_clear();
    report(&collect(response).await?)
}

/// Streams an OCI layout directory as an archive.
#[cfg(target_os = "linux")]
fn layout_archive(directory: &Path) -> Result<DuplexStream> {
    if !directory.join("index.json").exists() {
        bail!("{} is not an OCI layout: it has no index.json", directory.display());
    }
    let (reader, writer) = tokio::io::duplex(super::transfer::CHUNK_BYTES);
    let directory = directory.to_owned();
    bramble_threads::spawn_blocking(move || {
        let writer = tokio_util::io::SyncIoBridge::new(writer);
        if let Err(error) = bramble_images::archive_directory(&directory, writer) {
            // The node only sees a truncated archive, so print the cause here.
            eprintln!("bramble: cannot read {}: {error}", directory.display());
        }
    });
    Ok(reader)
}

#[cfg(not(target_os = "linux"))]
fn layout_archive(directory: &Path) -> Result<DuplexStream> {
    bail!(
        "{} is a directory, which can be loaded only on Linux: specify an archive",
        directory.display()
    )
}

/// Collects Docker's JSON messages, failing on an error message.
fn report(response: &[u8]) -> Result<Vec<String>> {
    let messages = serde_json::Deserializer::from_slice(response).into_iter::<StreamMessage>();
    let mut lines = Vec::new();
    for message in messages {
        let message = message.context("invalid response from the node")?;
        if let Some(error) = message.error {
            bail!("{error}");
        }
        lines.extend(message.stream);
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_prune_reports_removed_images() {
        let describe = |it| describe_pruned(&crate::api::read(it).expect("a valid response"));
        let pruned = json!({"ImagesDeleted": [{"Untagged": "a:1"}], "SpaceReclaimed": 2_000_000});
        assert_eq!(describe(&pruned), "Untagged: a:1\nTotal reclaimed space: 2MB\n");
        let nothing = json!({"ImagesDeleted": null, "SpaceReclaimed": 0});
        assert_eq!(describe(&nothing), "Total reclaimed space: 0B\n");
    }

    #[test]
    fn an_error_message_fails_the_stream() {
        assert!(report(b"{\"stream\":\"Loaded image: a:1\\n\"}\n").is_ok());
        let error = report(b"{\"stream\":\"\"}\n{\"error\":\"it is damaged\"}\n");
        assert_eq!(error.expect_err("error message").to_string(), "it is damaged");
        assert!(report(b"{").is_err());
    }
}

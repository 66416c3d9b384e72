//! `bramble volume …`

mod backup;
mod choice;
mod clone;
mod copy;
mod files;
mod list;
mod lookup;
mod replicate;
mod restore;
mod stored;
mod subject;
mod verify_backups;

use anyhow::{Context, Result, anyhow, bail};
use bramble_api_types::{
    LabelTarget, label_warnings,
    volume::{ListedVolume, MoveProgress, NewVolume, Volume as CreatedVolume},
};
use clap::{Args, Subcommand};
use hyper::body::Incoming;

pub(super) use self::files::{cat_trashed, list_trashed};
use self::lookup::VolumeRef;
use super::{
    output::{InspectFormat, ListFormat, print, print_objects, warn},
    transfer::{follow, progress},
    values::labels,
};
use crate::api::{Client, Query};

/// Manage volumes and their backups.
#[derive(Debug, Subcommand)]
pub enum Volume {
    /// List the volumes of all nodes, including lost ones
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        on: OnNode,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Display detailed information on volumes
    Inspect {
        /// Volume names or IDs
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
        #[command(flatten)]
        on: OnNode,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Create a volume
    Create {
        /// Volume name
        volume: String,
        /// Node to create it on (default: the connected node)
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Set a label
        #[arg(long, value_name = "KEY=VALUE")]
        label: Vec<String>,
        /// Set a driver option: type, device and o, or replicas and size
        #[arg(short, long, value_name = "KEY=VALUE")]
        opt: Vec<String>,
    },
    /// Remove volumes and delete their files
    #[command(alias = "remove")]
    Rm {
        /// Volume names or IDs
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
        /// Also remove volumes that hold backups
        #[arg(long)]
        delete_backups: bool,
        #[command(flatten)]
        on: OnNode,
    },
    /// Switch services to one of several volumes with the same name; nothing is deleted
    Use {
        /// Volume name or ID
        volume: String,
        /// Also switch to the application's other superseded copies on that node
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        on: OnNode,
    },
    /// Keep an application's current data after a node has returned with newer; nothing is deleted
    Dismiss {
        /// Name or ID of one of the returned volumes
        volume: String,
        #[command(flatten)]
        on: OnNode,
    },
    /// Give up an unavailable volume, so that its services start with an empty one
    Discard {
        /// Volume name or ID
        volume: String,
        #[command(flatten)]
        on: OnNode,
    },
    /// Keep a volume on two nodes, grow it, or convert it back; a conversion restarts its services
    Replicate(replicate::Replicate),
    /// Continue with a stale copy of a replicated volume whose current copy is lost
    Promote(replicate::Promote),
    /// Compare the copies of a replicated volume; exit with status 1 if they differ
    Verify(replicate::Verify),
    /// Keep one of two copies that differ, and rebuild the other from it
    Repair(replicate::Repair),
    /// Back up a volume to a local file, or to its configured target with --now
    Backup(backup::Backup),
    /// Accept the disk or share that a backup target has now, after replacing it
    AcceptTarget {
        /// Backup target: /DIRECTORY or VOLUME:DIRECTORY
        target: String,
        /// Node that writes to the target (default: the connected node)
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// List stored backups
    Backups(stored::Backups),
    /// Read back and prune a volume's backups; exit with status 1 on damage
    VerifyBackups(verify_backups::VerifyBackups),
    /// Restore a volume from a stored backup or a local file
    Restore(restore::Restore),
    /// List, edit, rename, delete and restore the files in a volume
    #[command(subcommand, alias = "file")]
    Files(files::Files),
    /// Copy files between volumes, or between a volume and this computer
    Cp(copy::Copy),
    /// Copy all files of a volume to another volume, which is created or replaced
    Clone(clone::CloneVolume),
    /// Move a volume and the services that use it to another node
    #[command(alias = "mv")]
    Move {
        /// Volume name or ID
        volume: String,
        /// ID or host name of the destination node
        target: String,
        #[command(flatten)]
        on: OnNode,
    },
}

/// Selects among volumes with the same name.
#[derive(Debug, Clone, Default, Args)]
pub struct OnNode {
    /// Node that holds the volume (default: search all nodes)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl Volume {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { on, format } => list::list(client, on.node.as_deref(), &format).await,
            Self::Inspect { volumes, on, format } => {
                let mut objects = Vec::new();
                let all = lookup::list(client, on.node.as_deref(), true).await?.value;
                for name in &volumes {
                    for volume in lookup::require(all.clone(), name, on.node.as_deref())? {
                        objects.push(serde_json::to_value(volume)?);
                    }
                }
                print_objects(&objects, &format)
            }
            Self::Create { volume, node, label, opt } => {
                let request = NewVolume {
                    name: volume,
                    labels: labels(&label),
                    driver_opts: labels(&opt),
                    ..NewVolume::default()
                };
                warn(&label_warnings(&request.labels, LabelTarget::Volume));
                let query = VolumeRef::new(client, &request.name, node.as_deref()).await?.query();
                let created: CreatedVolume =
                    client.post("/bramble/volumes", &query, &request).await?;
                print(&format!("{}\n", created.name))
            }
            Self::Rm { volumes, delete_backups, on } => {
                for name in &volumes {
                    let volume_ref =
                        VolumeRef::find_removable(client, name, on.node.as_deref()).await?;
                    let query = volume_ref.query().with_flag("delete-backups", delete_backups);
                    client.delete(&volume_ref.path(""), &query).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
            Self::Dismiss { volume, on } => choice::dismiss(client, &volume, &on).await,
            Self::Use { volume, all: true, on } => choice::use_all(client, &volume, &on).await,
            Self::Use { volume, on, .. } => switch(client, &volume, on.node.as_deref()).await,
            Self::Discard { volume, on } => discard(client, &volume, on.node.as_deref()).await,
            Self::Replicate(replicate) => replicate.run(client).await,
            Self::Promote(promote) => promote.run(client).await,
            Self::Verify(verify) => verify.run(client).await,
            Self::Repair(repair) => repair.run(client).await,
            Self::Backup(backup) => backup.run(client).await,
            Self::AcceptTarget { target, node } => accept(client, &target, node.as_deref()).await,
            Self::Backups(backups) => backups.run(client).await,
            Self::VerifyBackups(verify) => verify.run(client).await,
            Self::Restore(restore) => restore.run(client).await,
            Self::Clone(clone) => clone.run(client).await,
            Self::Files(files) => files.run(client).await,
            Self::Cp(copy) => copy.run(client).await,
            Self::Move { volume, target, on } => {
                let target = super::node::resolve(client, &target).await?;
                let volume_ref = VolumeRef::find(client, &volume, on.node.as_deref()).await?;
                let (path, query) =
                    (volume_ref.path("/move"), volume_ref.query().with("to", target));
                let response = client.trigger(&path, &query).await?;
                let hostname = follow_move(response.into_body()).await?;
                eprintln!("moved volume {volume} to {hostname}");
                Ok(())
            }
        }
    }
}

async fn switch(client: &Client, name: &str, node: Option<&str>) -> Result<()> {
    let found = lookup::named(client, name, node).await?;
    let chosen = lookup::only(&lookup::prefer(found.iter().collect(), ListedVolume::is_available))?;
    post(client, &chosen.id, "use").await?;
    eprintln!("services now use volume {} on {}", chosen.name, chosen.hostname);
    Ok(())
}

async fn discard(client: &Client, name: &str, node: Option<&str>) -> Result<()> {
    let found = lookup::named(client, name, node).await?;
    let chosen =
        lookup::only(&lookup::prefer(found.iter().collect(), |it| it.needs_restore(&found)))?;
    post(client, &chosen.id, "discard").await?;
    let (name, hostname) = (&chosen.name, &chosen.hostname);
    eprintln!("discarded volume {name} on {hostname}: its services will start without its data");
    Ok(())
}

async fn accept(client: &Client, target: &str, node: Option<&str>) -> Result<()> {
    let volume_ref = VolumeRef::new(client, target, node).await?;
    let query = volume_ref.query().with("location", target);
    client.trigger("/bramble/backups/targets/accept", &query).await?;
    eprintln!("accepted backup target {target} on {}", volume_ref.hostname);
    Ok(())
}

async fn post(client: &Client, id: &str, action: &str) -> Result<()> {
    if id.is_empty() {
        bail!("the cluster does not track this volume yet: update all nodes first");
    }
    let path = format!("/bramble/volumes/{id}/{action}");
    client.trigger(&path, &Query::new()).await.map(drop)
}

/// Shows the progress of a move, and returns the destination's host name.
async fn follow_move(body: Incoming) -> Result<String> {
    let bar = progress(Some(0), false);
    let result = follow(body, |progress| {
        match progress {
            MoveProgress::Stopping { .. } => {}
            MoveProgress::Copying { bytes, total, .. } => {
                bar.set_length(total);
                bar.set_position(bytes);
            }
            MoveProgress::Moved { hostname, warnings } => {
                bar.suspend(|| warn(&warnings));
                return Some(Ok(hostname));
            }
            MoveProgress::Failed(reason) => return Some(Err(anyhow!(reason))),
        }
        None
    });
    let result = result.await;
    bar.finish_and_clear();
    result?.context("the connection was lost: run `bramble volume ls` to see where the volume is")
}

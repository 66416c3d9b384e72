//! `bramble disk`: adopted disks, network shares, and where a node keeps its data.

mod list;

use std::{
    io::{self, Read},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::disk::{
    AddRequest, CheckRequest, DataLocation, Device, DiskList, DiskStatus, EraseRequest, MountState,
    MoveDataRequest, NodeDisks,
};
use clap::{ArgGroup, Args, Subcommand};
use hyper::Method;
use serde::Serialize;

use super::{
    human::decimal_size,
    output::{ListFormat, warn},
    prompt::is_confirmed,
};
use crate::api::{Client, Query, escape, json_body};

const ROUTE: &str = "/bramble/disks";
const NODE_ROUTE: &str = "/bramble/node-disks";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Does not include a file system check, which the node limits according to the size of the disk.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const MOVE_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);
const PASSWORD_BYTES: u64 = 4_096;

/// The subcommands of `bramble disk`.
#[derive(Debug, Subcommand)]
pub enum Disk {
    /// List the adopted disks, the shares, and the other disks of all nodes
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Put a disk with its files behind a path
    Adopt {
        /// A name for it
        name: String,
        /// The node that it is connected to
        node: String,
        /// Its device, such as sda1, or its UUID
        device: String,
        #[command(flatten)]
        place: MountOptions,
    },
    /// Put an NFS or SMB share behind a path on all nodes, or change its settings
    AddShare {
        /// A name for it
        name: String,
        /// Its address, such as `nfs://HOST/PATH` or `smb://HOST/SHARE`
        address: String,
        /// SMB user (default: guest)
        #[arg(short, long, value_name = "USER")]
        username: Option<String>,
        /// Read the SMB password from standard input
        #[arg(long, requires = "username")]
        password_stdin: bool,
        /// Further mount options, such as vers=3
        #[arg(short, long, value_name = "OPTIONS")]
        options: Option<String>,
        #[command(flatten)]
        place: MountOptions,
    },
    /// Delete everything on a disk, and create an ext4 file system
    Erase {
        /// The node that it is connected to
        node: String,
        /// The whole disk, such as sda
        device: String,
        /// Do not ask; the value must be NODE/DEVICE
        #[arg(long, value_name = "NODE/DEVICE")]
        confirm: Option<String>,
    },
    /// Check the file system of an adopted ext4 disk
    Check {
        /// Disk name
        name: String,
        /// Also make repairs that can lose files
        #[arg(long)]
        repair: bool,
    },
    /// Reboot a node, and move its volumes, replicas and images to another disk
    MoveData(MoveData),
    /// Unmount and forget a disk or share; its files are kept
    #[command(alias = "remove")]
    Rm {
        /// Disk or share name
        name: String,
    },
}

/// How a disk or share appears to containers.
#[derive(Debug, Args)]
pub struct MountOptions {
    /// The path that bind mounts use (default: /mnt/NAME)
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Mount it read-only
    #[arg(long)]
    read_only: bool,
    /// Hide the files that nodes have at the path, or replace another disk of this name
    #[arg(short, long)]
    force: bool,
}

/// The arguments of `disk move-data`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("destination").required(true)))]
pub struct MoveData {
    /// Node name
    node: String,
    /// Move to this adopted ext4 disk
    #[arg(long, value_name = "DISK", group = "destination")]
    to: Option<String>,
    /// Move back to the boot disk
    #[arg(long, group = "destination")]
    to_boot_disk: bool,
    /// Give up the data on a missing disk, and start empty on the boot disk
    #[arg(long, group = "destination")]
    abandon: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Do not wait for the node to return
    #[arg(short, long)]
    detach: bool,
}

impl Disk {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { format } => list::print(&client.get(ROUTE, &Query::new()).await?, &format),
            Self::Adopt { name, node, device, place } => {
                add(client, AddRequest { name, node, device, ..place.into() }).await
            }
            Self::AddShare { name, address, username, password_stdin, options, place } => {
                let password = if password_stdin { read_password()? } else { String::new() };
                let (username, options) =
                    (username.unwrap_or_default(), options.unwrap_or_default());
                add(
                    client,
                    AddRequest { name, address, username, password, options, ..place.into() },
                )
                .await
            }
            Self::Erase { node, device, confirm } => erase(client, &node, &device, confirm).await,
            Self::Check { name, repair } => {
                let node = find(client, &name).await?.node;
                ensure!(!node.is_empty(), "{name} is a share, which only its server can check");
                send(client, &node, "check", &CheckRequest { name: name.clone(), repair }).await?;
                wait_for_mount(client, &name).await?;
                let note = if repair {
                    "; a repair may have moved files to lost+found, or lost them"
                } else {
                    ""
                };
                eprintln!("the file system of {name} is consistent{note}");
                Ok(())
            }
            Self::MoveData(arguments) => arguments.run(client).await,
            Self::Rm { name } => {
                client.delete(&format!("{ROUTE}/{}", escape(&name)), &Query::new()).await?;
                eprintln!("{name} was removed; its files were kept");
                Ok(())
            }
        }
    }
}

impl From<MountOptions> for AddRequest {
    fn from(MountOptions { path, read_only, force }: MountOptions) -> Self {
        Self { path: path.unwrap_or_default(), read_only, force, ..Self::default() }
    }
}

impl MoveData {
    async fn run(self, client: &Client) -> Result<()> {
        let Self { node, to, abandon, .. } = self;
        let query = Query::new().with("node", &node);
        let question = match abandon {
            true => {
                format!("Reboot {node}, and give up all volumes and images on its missing disk?")
            }
            false => format!("Reboot {node}? It stays offline while its data is copied."),
        };
        ensure!(self.yes || is_confirmed(&question, "--yes")?, "cancelled");
        let uuid = match &to {
            Some(name) => find(client, name).await?.source,
            None => String::new(),
        };
        send(client, &node, "data", &MoveDataRequest { to: to.unwrap_or_default(), abandon })
            .await?;
        if self.detach {
            return Ok(());
        }
        eprintln!("waiting for {node} to return");
        let started = Instant::now();
        while started.elapsed() < MOVE_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
            let found =
                client.get::<NodeDisks>(NODE_ROUTE, &query).await.ok().and_then(|it| it.data);
            let is_back = |it: &DataLocation| !(it.is_moving || (abandon && it.is_missing));
            let Some(data) = found.filter(is_back) else { continue };
            ensure!(data.error.is_empty(), "the data was not moved: {}", data.error);
            ensure!(
                data.uuid == uuid && !data.is_missing,
                "{node} cannot use its data disk: see `bramble why`"
            );
            eprintln!("{node} is back, with its data in the new place");
            return Ok(());
        }
        bail!("{node} has not returned: check its console")
    }
}

async fn add(client: &Client, request: AddRequest) -> Result<()> {
    client.send(Method::POST, ROUTE, &Query::new(), json_body(&request)?).await?;
    let DiskStatus { name, path, node, read_only, message, .. } =
        wait_for_mount(client, &request.name).await?;
    let nodes = match node.as_str() {
        "" if message.is_empty() => "all nodes",
        "" => {
            warn(&[message]);
            "the nodes that answered"
        }
        node => node,
    };
    eprintln!("{name} is at {path} on {nodes}{}", if read_only { ", read-only" } else { "" });
    Ok(())
}

async fn wait_for_mount(client: &Client, name: &str) -> Result<DiskStatus> {
    let mut started = Instant::now();
    loop {
        let disk = find(client, name).await?;
        match &disk.state {
            MountState::Mounted => return Ok(disk),
            MountState::Checking => started = Instant::now(),
            MountState::Mounting if started.elapsed() < MOUNT_TIMEOUT => {}
            state => bail!("{name} is stored but {state}; its node keeps trying: {}", disk.message),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn find(client: &Client, name: &str) -> Result<DiskStatus> {
    let list: DiskList = client.get(ROUTE, &Query::new()).await?;
    let found = list.disks.into_iter().find(|disk| disk.name == name);
    found.with_context(|| format!("disk {name} not found: see `bramble disk ls`"))
}

async fn send(client: &Client, node: &str, verb: &str, body: &impl Serialize) -> Result<()> {
    let (path, query) = (format!("{NODE_ROUTE}/{verb}"), Query::new().with("node", node));
    client.send(Method::POST, &path, &query, json_body(body)?).await.map(drop)
}

async fn erase(client: &Client, node: &str, device: &str, confirm: Option<String>) -> Result<()> {
    let (query, name) = (Query::new().with("node", node), device.trim_start_matches("/dev/"));
    let NodeDisks { devices, .. } = client.get(NODE_ROUTE, &query).await?;
    let disk = devices.iter().find(|it| it.name == name);
    let disk = disk.with_context(|| format!("{node} has no disk {name}: see `bramble disk ls`"))?;
    ensure!(disk.parent.is_empty(), "{name} is a partition: name the whole disk, {}", disk.parent);
    ensure!(disk.usage.is_empty(), "{name} cannot be erased: {}", disk.usage);
    let parts =
        devices.iter().filter(|it| it.parent == name || (it.name == name && !it.uuid.is_empty()));
    let parts = parts.map(|it| format!("\n  {} {}", it.name, list::contents(it)));
    let (size, full) = (decimal_size(disk.size), format!("{node}/{name}"));
    eprintln!("{full}: {size} {}{}", disk.model, String::from_iter(parts));
    let answer = match confirm {
        Some(answer) => answer,
        None => super::prompt::typed(
            &format!("Everything on this disk will be deleted. To continue, type {full}."),
            &format!("--confirm {full}"),
        )?,
    };
    ensure!(answer == full, "the confirmation is not {full}; nothing was erased");
    let request = EraseRequest { device: name.to_owned(), identity: disk.identity.clone() };
    let created: Device = client.post(&format!("{NODE_ROUTE}/erase"), &query, &request).await?;
    eprintln!("erased; to use it, run `bramble disk adopt NAME {node} {}`", created.name);
    Ok(())
}

pub(super) fn read_password() -> Result<String> {
    let mut text = String::new();
    io::stdin()
        .take(PASSWORD_BYTES)
        .read_to_string(&mut text)
        .context("cannot read the password")?;
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

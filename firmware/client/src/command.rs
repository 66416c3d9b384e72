//! Docker-style commands, one module per resource. Each command makes a request or two.

mod app;
mod app_choices;
mod archive;
#[cfg(target_os = "linux")]
mod card;
mod certificates;
mod cluster;
mod disk;
mod doctor;
mod exec;
mod exit;
#[cfg(target_os = "linux")]
mod flash;
mod hardware;
mod help;
mod human;
mod image;
mod ingress;
mod local_ca;
mod logs;
mod network;
mod node;
mod node_logs;
mod notify;
mod offsite;
mod operation;
mod os;
mod output;
mod printable;
mod problems;
mod prompt;
mod protection;
mod ps;
mod registry;
mod rehearse;
mod secret_or_config;
mod service;
mod settings;
mod shared_folders;
mod spelling;
mod stack;
mod suggestion;
mod system;
mod task;
mod text_file;
mod top;
mod transfer;
mod trash;
mod undo;
#[cfg(not(target_os = "linux"))]
mod unsupported;
mod values;
mod volume;
mod vpn;
mod why;

use std::path::PathBuf;

use anyhow::{Context, Result};
use bramble_api_types::stack::ObjectKind;
use clap::{Args, Subcommand};

pub use exit::exit_code;
pub use help::parse;
pub use image::load_quietly as load_image;
#[cfg(target_os = "linux")]
pub use image::whoami::write as write_whoami_image;
pub use output::print;

use self::output::{InspectFormat, ListFormat};
#[cfg(not(target_os = "linux"))]
use self::unsupported::{UnsupportedCommand as Card, UnsupportedCommand as Flash};
#[cfg(target_os = "linux")]
use self::{card::Card, flash::Flash};
use crate::{api::Client, context};

/// The node to connect to.
#[derive(Debug, Clone, Default, Args)]
pub struct Connection {
    /// Node to connect to: unix:///path, /path, HOST or tcp://HOST:2376
    #[arg(
        short = 'H',
        long,
        global = true,
        env = "DOCKER_HOST",
        value_name = "HOST",
        hide_env_values = true
    )]
    host: Option<String>,
    /// Directory with client credentials for tcp://, from `cluster credential add` (default ~/.docker)
    #[arg(
        long,
        global = true,
        env = "DOCKER_CERT_PATH",
        value_name = "DIR",
        hide_env_values = true
    )]
    cert_path: Option<PathBuf>,
    /// Docker context to use (default: the current context, if it points to a node and --host is
    /// not set)
    #[arg(
        long,
        global = true,
        env = "DOCKER_CONTEXT",
        value_name = "NAME",
        hide_env_values = true
    )]
    context: Option<String>,
}

impl Connection {
    fn client(&self) -> Result<Client> {
        let uses_context = self.context.is_some() || self.host.is_none();
        let context = match context::directory().filter(|_| uses_context) {
            Some(directory) => context::find(&directory, self.context.as_deref())?,
            None => None,
        };
        match context {
            Some(it) => Client::with_certificates(Some(&it.host), Some(&it.certificates)),
            None => Client::with_certificates(self.host.as_deref(), self.cert_path.as_deref()),
        }
    }
}

/// The top-level CLI commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Manage nodes
    #[command(subcommand)]
    Node(node::Node),
    /// Manage services
    #[command(subcommand)]
    Service(service::Service),
    /// Deploy, update and restart applications from Compose files
    #[command(subcommand)]
    Stack(stack::Stack),
    /// Find and install applications from stores
    #[command(subcommand)]
    App(app::App),
    /// List and inspect tasks
    #[command(subcommand)]
    Task(task::Task),
    /// Manage networks
    #[command(subcommand)]
    Network(network::Network),
    /// Manage host names and HTTPS for services
    #[command(subcommand)]
    Ingress(ingress::IngressCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::Volume),
    /// List and restore replaced or deleted data
    Trash(trash::Trash),
    /// Manage disks and network shares
    #[command(subcommand)]
    Disk(disk::Disk),
    /// Manage the shared folders, such as Media and Downloads
    #[command(subcommand, name = "folder")]
    SharedFolder(shared_folders::SharedFolder),
    /// Reach the applications from outside the home, through WireGuard
    #[command(subcommand)]
    Vpn(vpn::Vpn),
    /// Show what losing a node would cost, and back up all applications
    #[command(subcommand)]
    Protection(protection::Protection),
    /// Manage encrypted off-site backups of the whole cluster
    Offsite(offsite::Offsite),
    /// Follow or cancel restores and rollbacks
    #[command(subcommand)]
    Operation(operation::Operation),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret_or_config::SecretOrConfig),
    /// Manage configs
    #[command(subcommand)]
    Config(secret_or_config::SecretOrConfig),
    /// Manage images
    #[command(subcommand)]
    Image(image::Image),
    /// Manage the cluster's logins to private registries
    #[command(subcommand)]
    Registry(registry::Registry),
    /// Manage the cluster's time zone, MQTT broker and update check
    #[command(subcommand)]
    Settings(settings::Settings),
    /// Send problems and update results to ntfy, a webhook or email
    #[command(subcommand)]
    Notify(notify::Notify),
    /// Manage the cluster
    #[command(subcommand, alias = "swarm")]
    Cluster(cluster::Cluster),
    /// Manage operating system updates
    #[command(subcommand)]
    Os(os::Os),
    /// List the tasks running in the cluster
    Ps(ps::Ps),
    /// Show a live view of nodes, services and tasks
    Top(ListFormat),
    /// Run a command in a task or container on any node
    Exec(exec::Exec),
    /// Show the logs of a service, task or stack
    Logs(logs::Logs),
    /// Explain the state of a stack, service, task, node, volume or route
    Why(why::Why),
    /// List what needs attention, with causes and remedies
    Problems(output::InspectFormat),
    /// Simulate the loss of nodes without changing anything
    Rehearse(rehearse::Rehearse),
    /// Show this node's hardware, health warnings and boot times
    #[command(alias = "board")]
    Hardware(InspectFormat),
    /// Check every node and write a redacted support bundle
    Doctor(doctor::Doctor),
    /// Edit the settings on an SD card, in a disk image or in a bramble.toml
    Card(Box<Card>),
    /// Write a disk image to an SD card and verify it
    Flash(Flash),
    /// Show information about the node and its cluster
    Info(InspectFormat),
    /// Show the client and firmware versions
    Version(InspectFormat),
}

/// Runs a command.
///
/// # Errors
/// Returns a user-facing error if the command fails.
pub fn run(command: Command, connection: &Connection) -> Result<()> {
    let command = match command {
        // These commands need no connection.
        Command::Card(subcommand) => return subcommand.run(),
        Command::Flash(subcommand) => return subcommand.run(),
        command => command,
    };
    let client = connection.client()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the client's runtime")?;
    let result = runtime.block_on(async {
        match command {
            Command::Node(subcommand) => subcommand.run(&client).await,
            Command::Service(subcommand) => subcommand.run(&client).await,
            Command::Stack(subcommand) => subcommand.run(&client).await,
            Command::App(subcommand) => subcommand.run(&client).await,
            Command::Task(subcommand) => subcommand.run(&client).await,
            Command::Network(subcommand) => subcommand.run(&client).await,
            Command::Ingress(subcommand) => subcommand.run(&client).await,
            Command::Volume(subcommand) => subcommand.run(&client).await,
            Command::Trash(subcommand) => subcommand.run(&client).await,
            Command::Operation(subcommand) => subcommand.run(&client).await,
            Command::Disk(subcommand) => subcommand.run(&client).await,
            Command::SharedFolder(subcommand) => subcommand.run(&client).await,
            Command::Vpn(subcommand) => subcommand.run(&client).await,
            Command::Protection(subcommand) => subcommand.run(&client).await,
            Command::Offsite(subcommand) => subcommand.run(&client).await,
            Command::Secret(subcommand) => subcommand.run(&client, ObjectKind::Secret).await,
            Command::Config(subcommand) => subcommand.run(&client, ObjectKind::Config).await,
            Command::Image(subcommand) => subcommand.run(&client).await,
            Command::Notify(subcommand) => subcommand.run(&client).await,
            Command::Settings(subcommand) => subcommand.run(&client).await,
            Command::Registry(subcommand) => subcommand.run(&client).await,
            Command::Cluster(subcommand) => subcommand.run(&client).await,
            Command::Os(subcommand) => subcommand.run(&client).await,
            Command::Ps(subcommand) => subcommand.run(&client).await,
            Command::Top(format) => top::run(&client, &format).await,
            Command::Exec(subcommand) => subcommand.run(&client).await,
            Command::Logs(subcommand) => subcommand.run(&client).await,
            Command::Problems(format) => problems::show(&client, &format).await,
            Command::Why(subcommand) => subcommand.run(&client).await,
            Command::Rehearse(subcommand) => subcommand.run(&client).await,
            Command::Hardware(format) => hardware::show(&client, &format).await,
            Command::Doctor(subcommand) => subcommand.run(&client).await,
            Command::Card(subcommand) => subcommand.run(),
            Command::Flash(subcommand) => subcommand.run(),
            Command::Info(format) => system::info(&client, &format).await,
            Command::Version(format) => system::version(&client, &format).await,
        }
    });
    result.map_err(|error| runtime.block_on(suggestion::add(&client, error)))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        connection: Connection,
        #[command(subcommand)]
        command: Command,
    }

    /// clap validates a subcommand's definition only when it is used, so this test builds them all.
    #[test]
    fn every_command_and_flag_is_valid_and_has_help() {
        Line::command().debug_assert();
        let mut subcommands = vec![Line::command()];
        while let Some(subcommand) = subcommands.pop() {
            for argument in subcommand.get_arguments() {
                let name = argument.get_id();
                assert!(
                    argument.get_help().is_some(),
                    "{} {name} has no help",
                    subcommand.get_name()
                );
            }
            assert!(
                subcommand.get_name() == "bramble" || subcommand.get_about().is_some(),
                "{subcommand}"
            );
            subcommands.extend(subcommand.get_subcommands().cloned());
        }
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "one line per command")]
    fn docker_command_syntax_is_accepted() {
        for line in [
            "service ls --filter name=web -q",
            "service create --name web -p 80:80 --mode global whoami --flag x",
            "service update --env-add A=1 --image whoami:2 --force web",
            "service scale web=3 db=1",
            "service ps --no-trunc web",
            "service logs -f --tail 10 --since 5m web",
            "service rollback -d web",
            "node update --availability drain pi-1",
            "node promote pi-1 pi-2",
            "node rm --force pi-1",
            "node ps",
            "node logs --kernel -ft -n 10 --since 5m pi-1",
            "doctor --output bundle.tar.gz",
            "network create -d overlay --attachable --subnet 10.9.0.0/24 back",
            "network ls --filter scope=swarm -q",
            "network inspect -v back",
            "network rm back front",
            "network trace web --from pi-2 --format json",
            "network trace 53/udp",
            "network prune -f --filter until=24h",
            "service create --network name=back,alias=db -p published=90,target=91,mode=host db",
            "service update --network-add back --network-rm front web",
            "swarm update --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 26",
            "secret create --label a=b db-password password.txt",
            "config create --template-driver golang site.conf -",
            "secret update db-password password.txt",
            "config ls --filter name=site -q",
            "secret rm db-password",
            "service create --secret db-password --config source=site,target=/etc/site,mode=0440 web",
            "service update --secret-rm old --secret-add new --config-rm site web",
            "image load -",
            "image load -i app.tar",
            "image pull -q --node pi-1 nginx",
            "service restart -d web db",
            "exec -it -e A=1 -u 1:1 -w /tmp web.1 sh -c true",
            "image prune --all --force --node pi-1 --filter until=24h",
            "volume ls --node pi-1 --format json",
            "volume inspect db",
            "volume rm --node pi-1 db",
            "volume backup db --to db.tar.zst",
            "volume backup db --to -",
            "volume restore --stop db db.tar.gz",
            "volume restore db db.dump.gz",
            "volume cp db:/dump.sql .",
            "volume move db pi-2",
            "volume files rm -r --permanent db:/cache",
            "trash",
            "trash ls shop -q",
            "trash restore --data-only --partial --detach 0123",
            "volume replicate db --size 4g --detach",
            "volume promote db --node pi-2 --accept-loss",
            "volume cp films: pi-2/films:",
            "swarm join-token --rotate -q worker",
            "swarm leave --force",
            "cluster update --shared-address 192.168.1.50",
            "cluster info --format json",
            "cluster access add laptop --out laptop --read-only --days 30",
            "cluster access ls --format json",
            "cluster access rm laptop phone",
            "--host tcp://pi-1:2376 --cert-path laptop node ls",
            "stack deploy -c compose.yaml -c more.yaml --prune --dry-run --format json shop",
            "stack deploy --watch --rollback shop",
            "stack diff --prune --no-trunc shop",
            "ps -a",
            "top --format json",
            "card bramble.img --key new --hostname pi-1 --wifi home --join 10.0.0.1:7420",
            "card /dev/sdx --show --format json",
            "flash bramble.img.zst /dev/sdx --yes",
            "flash",
            "board --format json",
            "why web.2 --format json",
            "rehearse --lose pi-1 --lose pi-2 --format json",
            "os status --format json",
            "os update --board pi-1 --board pi-2 https://example.org/rpi.bup",
            "os update --send-only rpi.bup",
            "os commit pi-1",
            "-H unix:///run/x.sock info",
        ] {
            let arguments = std::iter::once("bramble").chain(line.split(' '));
            let parsed = Line::try_parse_from(arguments);
            assert!(
                parsed.is_ok(),
                "{line}: {}",
                parsed.err().map_or_else(String::new, |error| error.to_string())
            );
        }
    }
}

//! `bramble exec`

mod streams;

use std::{
    future::pending,
    io::{self, IsTerminal},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    enum_names::TaskState,
    exec::{Create, Created, Start, Status},
    service::Service,
};
use bramble_cluster::CONTAINER_NAME_LABEL;
use clap::Args;
use ratatui_crossterm::crossterm::terminal;

use self::streams::RawMode;
use super::{exit::Exit, human::short_id, ps, values::environment};
use crate::api::{Client, Query, escape, is_not_found};

/// The terminal's size is polled, because Windows has no signal for a change.
const RESIZE_INTERVAL: Duration = Duration::from_millis(200);

/// Run a command in a task or container on any node.
#[derive(Debug, Args)]
pub struct Exec {
    /// Pass standard input to the command
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    tty: bool,
    /// Set an environment variable
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// User to run the command as
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Service (its first running task), task or container, such as web or web.2
    #[arg(value_name = "SERVICE|TASK|CONTAINER")]
    name: String,
    /// Command and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

impl Exec {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        if self.interactive && self.tty && !io::stdin().is_terminal() {
            bail!("standard input is not a terminal: omit --tty");
        }
        let console_size = if self.tty { terminal_size() } else { None };
        let path = format!("/exec/{}", self.create(client).await?.id);
        let start = Start { detach: false, tty: self.tty, console_size };
        let connection = client.upgrade(&format!("{path}/start"), &start).await?;
        let (output, mut input) = tokio::io::split(connection);
        let raw_mode = (self.interactive && self.tty).then(RawMode::enable).transpose()?;
        let copied = tokio::select! {
            copied = streams::copy_output(output, self.tty) => copied,
            never = streams::copy_input(&mut input), if self.interactive => match never {},
            never = forward_resizes(client, &path, console_size) => match never {},
        };
        drop(raw_mode);
        if !copied? {
            return Ok(());
        }
        let status: Status = client.get(&format!("{path}/json"), &Query::new()).await?;
        match status.exit_code {
            Some(0) => Ok(()),
            Some(code) => Err(Exit::silent(u8::try_from(code).unwrap_or(u8::MAX)).into()),
            None => bail!("detached from the command, which is still running"),
        }
    }

    async fn create(&self, client: &Client) -> Result<Created> {
        let request = Create {
            cmd: self.command.clone(),
            env: environment(&self.env),
            working_dir: self.workdir.clone().unwrap_or_default(),
            user: self.user.clone().unwrap_or_default(),
            tty: self.tty,
            attach_stdin: self.interactive,
            attach_stdout: true,
            attach_stderr: true,
            ..Create::default()
        };
        let (name, query) = (self.name.as_str(), Query::new());
        // Containers remain reachable without a cluster or a leader.
        let service = client.get::<Service>(&format!("/services/{}", escape(name)), &query).await;
        let container = match &service {
            Ok(it) if [it.spec.name.as_str(), it.id.as_str(), short_id(&it.id)].contains(&name) => {
                first_running_task(client, it).await?
            }
            Err(error) if !is_not_found(error) => name.to_owned(),
            _ => resolve_container_name(client, name).await?,
        };
        let path = format!("/containers/{}/exec", escape(&container));
        match client.post(&path, &query, &request).await {
            Err(error) if is_not_found(&error) => match service {
                Err(cause) if !is_not_found(&cause) => Err(cause.context(error)),
                _ => bail!("no such service, task or container: {name}"),
            },
            created => created,
        }
    }
}

/// The task of the service with this `container_name`, unless the node has such a container.
async fn resolve_container_name(client: &Client, name: &str) -> Result<String> {
    let filter = Query::new().with_filters(&[format!("label={CONTAINER_NAME_LABEL}={name}")])?;
    let services: Vec<Service> = client.get("/services", &filter).await.unwrap_or_default();
    let [service, others @ ..] = services.as_slice() else { return Ok(name.to_owned()) };
    // A short name such as `db` can also be the prefix of an unrelated container's ID.
    let path = format!("/containers/{}/json", escape(name));
    let container: serde_json::Value = client.get(&path, &Query::new()).await.unwrap_or_default();
    if container["Name"] == format!("/{name}") {
        return Ok(name.to_owned());
    }
    if let Some(other) = others.first() {
        bail!("{name} is ambiguous: use {} or {}", service.spec.name, other.spec.name);
    }
    first_running_task(client, service).await
}

async fn first_running_task(client: &Client, service: &Service) -> Result<String> {
    let filters = [format!("service={}", service.id), "desired-state=running".to_owned()];
    let tasks = ps::tasks(client, &filters).await?.into_iter();
    // A task whose health check has not passed can be entered too.
    let live =
        tasks.filter(|task| matches!(task.status.state, TaskState::Running | TaskState::Starting));
    let first = live.min_by_key(|task| (task.status.state != TaskState::Running, task.slot));
    let name = &service.spec.name;
    let reason = || format!("service {name} has no running task: see `bramble why {name}`");
    Ok(first.with_context(reason)?.id)
}

/// Rows and columns.
fn terminal_size() -> Option<[u16; 2]> {
    let (columns, rows) = io::stdout().is_terminal().then(terminal::size)?.ok()?;
    Some([rows, columns])
}

async fn forward_resizes(client: &Client, exec: &str, initial: Option<[u16; 2]>) -> ! {
    let Some(mut sent) = initial else { pending::<!>().await };
    loop {
        tokio::time::sleep(RESIZE_INTERVAL).await;
        let Some([rows, columns]) = terminal_size().filter(|size| *size != sent) else { continue };
        let query = Query::new().with("h", rows.to_string()).with("w", columns.to_string());
        if client.trigger(&format!("{exec}/resize"), &query).await.is_ok() {
            sent = [rows, columns];
        }
    }
}

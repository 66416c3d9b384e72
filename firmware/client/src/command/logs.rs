//! `bramble logs`, `service logs`, `task logs`, `stack logs`

mod merge;

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use anyhow::{Result, bail};
use bramble_api_types::{
    frames::Channel,
    service::{STACK_LABEL, Service},
};
use bramble_cluster::CONTAINER_NAME_LABEL;
use clap::Args;
use hyper::{Response, body::Incoming};

use self::merge::Merge;
use super::{
    human::short_id,
    ps::{Names, tasks},
    values::duration,
};
use crate::api::{Client, Query, escape, is_not_found};

/// Show the logs of a service, task or stack.
#[derive(Debug, Args)]
pub struct Logs {
    /// Service, task, stack or `container_name`, such as web, web.2 or shop
    #[arg(value_name = "SERVICE|TASK|STACK")]
    name: String,
    #[command(flatten)]
    options: LogOptions,
}

/// Show the logs of all services of a stack, merged by time.
#[derive(Debug, Args)]
pub struct StackLogs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    options: LogOptions,
}

/// The options that all `logs` commands share.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct LogSelection {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Number of lines to show from the end of each task's log
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all")]
    tail: String,
    /// Show logs since a timestamp (2026-01-31T12:00:00Z) or a relative time (10m)
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    pub(super) timestamps: bool,
}

impl LogSelection {
    /// The `tail`, `follow` and `since` parameters.
    pub(super) fn query(&self) -> Result<Query> {
        if self.tail != "all" && self.tail.parse::<u64>().is_err() {
            bail!("invalid --tail `{}`: expected a number or `all`", self.tail);
        }
        let query = Query::new().with("tail", &self.tail).with_flag("follow", self.follow);
        Ok(query.with_optional("since", self.since.as_deref().map(parse_since).transpose()?))
    }
}

/// Selects and formats the logs of a service or task.
#[derive(Debug, Clone, Default, Args)]
pub struct LogOptions {
    #[command(flatten)]
    selection: LogSelection,
    /// Do not prefix lines with their task and node
    #[arg(long)]
    raw: bool,
    /// Print IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Omit task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Printed before the first line, if there is one.
    #[arg(skip)]
    heading: Option<String>,
}

impl Logs {
    pub(super) fn new(name: String, options: LogOptions) -> Self {
        Self { name, options }
    }

    /// Selects the last `count` lines.
    pub(super) fn last_lines(name: String, count: u32, heading: String) -> Self {
        let selection = LogSelection { tail: count.to_string(), ..LogSelection::default() };
        Self {
            name,
            options: LogOptions { selection, heading: Some(heading), ..LogOptions::default() },
        }
    }

    pub(super) async fn run(mut self, client: &Client) -> Result<()> {
        // The list needs a quorum, which the log of one service or task does not.
        let services: Vec<Service> =
            client.get("/services", &Query::new()).await.unwrap_or_default();
        let is_service = services.iter().any(|service| service.spec.name == self.name);
        let is_stack =
            services.iter().any(|it| it.spec.labels.get(STACK_LABEL) == Some(&self.name));
        if is_stack && !is_service {
            return StackLogs { stack: self.name, options: self.options }.run(client).await;
        }
        let is_named = |it: &Service| it.spec.labels.get(CONTAINER_NAME_LABEL) == Some(&self.name);
        if !is_service && let Some(service) = services.into_iter().find(is_named) {
            self.name = service.id;
        }
        let query = self.options.query(self.options.selection.timestamps)?;
        let response = self.open(client, &query).await?;
        self.options.print(client, vec![response], false).await
    }

    /// A service's log, or a task's if no service has the name.
    async fn open(&self, client: &Client, query: &Query) -> Result<Response<Incoming>> {
        let name = escape(&self.name);
        match client.open(&format!("/services/{name}/logs"), query).await {
            Err(error) if is_not_found(&error) => {}
            response => return response,
        }
        let task = format!("/tasks/{name}/logs");
        match client.open(&task, query).await {
            Err(error) if is_not_found(&error) => {
                bail!("no such service, task or stack: {}", self.name)
            }
            other => other,
        }
    }
}

impl StackLogs {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let filter = Query::new().with_filters(&[format!("label={STACK_LABEL}={}", self.stack)])?;
        let services: Vec<Service> = client.get("/services", &filter).await?;
        if services.is_empty() {
            bail!("no such stack: {}", self.stack);
        }
        // The merge needs timestamps even if they are not printed.
        let query = self.options.query(true)?;
        let mut responses = Vec::new();
        for service in services {
            responses.push(client.open(&format!("/services/{}/logs", service.id), &query).await?);
        }
        self.options.print(client, responses, !self.options.selection.timestamps).await
    }
}

impl LogOptions {
    fn query(&self, has_timestamps: bool) -> Result<Query> {
        let query = self.selection.query()?.with("stdout", "1").with("stderr", "1");
        Ok(query.with_flag("timestamps", has_timestamps).with_flag("details", !self.raw))
    }

    async fn print(
        &self,
        client: &Client,
        responses: Vec<Response<Incoming>>,
        strips_timestamps: bool,
    ) -> Result<()> {
        let names = Names::fetch(client, self.no_resolve).await?;
        let mut printer = Printer { options: self, names, tasks: BTreeMap::new(), client };
        let mut lines = Merge::new(responses.into_iter().map(merge::lines), self.selection.follow);
        let mut heading = self.heading.as_ref();
        while let Some((channel, line)) = lines.next().await? {
            if let Some(heading) = heading.take() {
                eprintln!("{heading}");
            }
            let content = if strips_timestamps && channel != Channel::Engine {
                line.splitn(2, |byte| *byte == b' ').nth(1).unwrap_or_default()
            } else {
                &line[..]
            };
            if !printer.print(channel, content).await? {
                break;
            }
        }
        Ok(())
    }
}

/// Converts a timestamp or a relative time to Unix seconds.
fn parse_since(text: &str) -> Result<String> {
    if let Ok(at) = text.parse::<jiff::Timestamp>() {
        return Ok(format!("{}.{:09}", at.as_second(), at.subsec_nanosecond()));
    }
    if text.parse::<f64>().is_ok() {
        return Ok(text.to_owned());
    }
    let age = duration(text).map_err(|_| {
        anyhow::anyhow!(
            "invalid --since `{text}`: expected a duration (10m) or a timestamp \
             (2026-01-31T12:00:00Z)"
        )
    })?;
    let at = jiff::Timestamp::now() - jiff::SignedDuration::from_nanos(age);
    Ok(format!("{}.{:09}", at.as_second(), at.subsec_nanosecond()))
}

/// Prints lines as Docker does: `web.1.abc@pi-1    | hello`.
struct Printer<'a> {
    options: &'a LogOptions,
    names: Names,
    /// Task names by ID.
    tasks: BTreeMap<String, String>,
    client: &'a Client,
}

impl Printer<'_> {
    /// Prints a line and returns whether the output is still open.
    async fn print(&mut self, channel: Channel, content: &[u8]) -> Result<bool> {
        let line = match channel {
            Channel::Engine => {
                eprint!("{}", String::from_utf8_lossy(content));
                return Ok(true);
            }
            _ if self.options.raw => content.to_vec(),
            _ => self.labelled(content).await,
        };
        let written = match channel {
            Channel::Stdout => io::stdout().lock().write_all(&line),
            _ => io::stderr().lock().write_all(&line),
        };
        match written {
            // A broken pipe (`| head`) ends the log silently.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            other => Ok(other.map(|()| true)?),
        }
    }

    /// Replaces the details in `[time ]details line` with a short task and node prefix.
    async fn labelled(&mut self, content: &[u8]) -> Vec<u8> {
        let mut parts =
            content.splitn(if self.options.selection.timestamps { 3 } else { 2 }, |b| *b == b' ');
        let time =
            self.options.selection.timestamps.then(|| parts.next().unwrap_or_default().to_vec());
        let details = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
        let text = parts.next().unwrap_or_default();
        let value = |key: &str| {
            let found =
                details.split(',').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
            found.unwrap_or_default().to_owned()
        };
        let task = value("com.docker.swarm.task.id");
        let service = value("com.docker.swarm.service.id");
        let label = self.label(&service, &task, &value("com.docker.swarm.node.id")).await;
        let mut line = time.map(|time| [time, b" ".to_vec()].concat()).unwrap_or_default();
        line.extend_from_slice(format!("{label}    | ").as_bytes());
        line.extend_from_slice(text);
        line
    }

    async fn label(&mut self, service: &str, task: &str, node: &str) -> String {
        if !self.tasks.contains_key(task) {
            self.fetch_task_names(service).await;
        }
        let name = self.tasks.get(task).map_or("", String::as_str);
        let id = if self.options.no_trunc { task } else { short_id(task) };
        let node = self.names.node(node);
        if self.options.no_task_ids && !name.is_empty() {
            format!("{name}@{node}")
        } else {
            format!("{name}.{id}@{node}")
        }
    }

    /// Fetches a service's task names. Unknown tasks stay unnamed.
    async fn fetch_task_names(&mut self, service: &str) {
        for task in tasks(self.client, &[format!("service={service}")]).await.unwrap_or_default() {
            let name = self.names.task(&task);
            self.tasks.insert(task.id, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_convert_to_unix_seconds() -> Result<()> {
        assert_eq!(parse_since("2026-01-01T00:00:00.5Z")?, "1767225600.500000000");
        assert_eq!(parse_since("1767225600")?, "1767225600");
        assert!(parse_since("10m").is_ok());
        assert!(parse_since("yesterday").is_err());
        Ok(())
    }
}

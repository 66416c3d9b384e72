//! `bramble logs`, `service logs`, `task logs`

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use anyhow::{Context, Result, bail};
use bramble_api_types::frames::{Channel, HEADER_BYTES, Header};
use bytes::{Buf, BytesMut};
use clap::Args;
use hyper::{Response, body::Incoming};

use super::{
    human::short_id,
    ps::{Names, tasks},
    values::duration,
};
use crate::api::{Client, Query, escape, is_not_found, next_chunk};

/// Bytes in a frame at most: what says more is not a log.
const FRAME_BYTES: u32 = 16 * 1_024 * 1_024;

/// Show the logs of a service or a task.
#[derive(Debug, Args)]
pub struct Logs {
    /// Service name or ID, or task ID
    #[arg(value_name = "SERVICE|TASK")]
    name: String,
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
        Ok(query.with_optional("since", self.since.as_deref().map(instant).transpose()?))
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
}

impl Logs {
    pub(super) fn new(name: String, options: LogOptions) -> Self {
        Self { name, options }
    }

    /// What was said last.
    pub(super) fn last_lines(name: String, count: u32) -> Self {
        let selection = LogSelection { tail: count.to_string(), ..LogSelection::default() };
        Self { name, options: LogOptions { selection, ..LogOptions::default() } }
    }

    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let options = &self.options;
        let query = options
            .selection
            .query()?
            .with("stdout", "1")
            .with("stderr", "1")
            .with_flag("timestamps", options.selection.timestamps)
            .with_flag("details", !options.raw);
        let response = self.open(client, &query).await?;
        let names = Names::fetch(client, options.no_resolve).await?;
        let mut printer = Printer { options, names, tasks: BTreeMap::new(), client };
        let mut body = response.into_body();
        let mut buffer = BytesMut::new();
        while let Some(chunk) =
            next_chunk(&mut body).await.context("the log stream was interrupted")?
        {
            buffer.extend_from_slice(&chunk);
            while let Some((channel, content)) = next_frame(&mut buffer)? {
                if !printer.print(channel, &content).await? {
                    return Ok(());
                }
            }
        }
        Ok(())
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
            Err(error) if is_not_found(&error) => bail!("no such service or task: {}", self.name),
            other => other,
        }
    }
}

/// An instant in seconds, from an instant or from a duration back from now.
fn instant(text: &str) -> Result<String> {
    if let Ok(at) = text.parse::<jiff::Timestamp>() {
        return Ok(format!("{}.{:09}", at.as_second(), at.subsec_nanosecond()));
    }
    if text.parse::<f64>().is_ok() {
        return Ok(text.to_owned());
    }
    let back = duration(text).map_err(|_| {
        anyhow::anyhow!(
            "invalid --since `{text}`: expected a duration (10m) or a timestamp \
             (2026-01-31T12:00:00Z)"
        )
    })?;
    let at = jiff::Timestamp::now() - jiff::SignedDuration::from_nanos(back);
    Ok(format!("{}.{:09}", at.as_second(), at.subsec_nanosecond()))
}

/// The next whole frame, if there is one.
fn next_frame(buffer: &mut BytesMut) -> Result<Option<(Channel, BytesMut)>> {
    let Some(head) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let header = Header::parse(*head).context("the node returned an invalid log stream")?;
    if header.length > FRAME_BYTES {
        bail!("the node returned an invalid log stream");
    }
    let length = usize::try_from(header.length)?;
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((header.channel, buffer.split_to(length))))
}

/// Prints lines as Docker does: `web.1.abc@pi-1    | hello`.
struct Printer<'a> {
    options: &'a LogOptions,
    names: Names,
    /// The tasks' names, by their ids.
    tasks: BTreeMap<String, String>,
    client: &'a Client,
}

impl Printer<'_> {
    /// Prints a line; answers whether somebody still reads.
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
            // A reader that has gone away (`| head`) ends the log, without a word.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            other => Ok(other.map(|()| true)?),
        }
    }

    /// `[time ]details line` with the details put in front in short.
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
            self.learn(service).await;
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

    /// Asks for the names of all tasks of a service; what is unknown then stays without a name.
    async fn learn(&mut self, service: &str) {
        for task in tasks(self.client, &[format!("service={service}")]).await.unwrap_or_default() {
            let name = self.names.task(&task);
            self.tasks.insert(task.id, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use bramble_api_types::frames::frame;

    use super::*;

    #[test]
    fn frames_are_cut_where_they_end() -> Result<()> {
        let bytes = [frame(Channel::Stdout, b"one\n"), frame(Channel::Stderr, b"two\n")].concat();
        let mut buffer = BytesMut::new();
        let mut lines = Vec::new();
        for byte in bytes {
            buffer.extend_from_slice(&[byte]);
            while let Some((channel, content)) = next_frame(&mut buffer)? {
                lines.push((channel, content.to_vec()));
            }
        }
        assert_eq!(
            lines,
            [(Channel::Stdout, b"one\n".to_vec()), (Channel::Stderr, b"two\n".to_vec())]
        );
        assert!(next_frame(&mut BytesMut::from(&[7, 0, 0, 0, 0, 0, 0, 1][..])).is_err());
        assert!(next_frame(&mut BytesMut::from(&[1, 0, 0, 0, 255, 0, 0, 1][..])).is_err());
        Ok(())
    }

    #[test]
    fn instants_are_seconds() -> Result<()> {
        assert_eq!(instant("2026-01-01T00:00:00.5Z")?, "1767225600.500000000");
        assert_eq!(instant("1767225600")?, "1767225600");
        assert!(instant("10m").is_ok());
        assert!(instant("yesterday").is_err());
        Ok(())
    }
}

//! `bramble top`: a live view of nodes, services and tasks.

mod cluster;
mod drawing;
mod list;
mod lists;
mod terminal;
mod view;

use std::{
    env,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use bramble_api_types::{live::Change, problem::SubjectKind};
use ratatui_crossterm::crossterm::event::Event;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use self::{cluster::Cluster, drawing::Screen, terminal::Terminal, view::View};
use super::output::{ListFormat, Table};
use crate::api::{Client, Query, lines::Lines};

/// Maximum line size. The first line is a full snapshot.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Read timeout. The leader sends sensor readings every two seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between reconnection attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Idle redraw interval, which keeps ages current.
const TICK: Duration = Duration::from_secs(1);
/// The capacity of the queue of changes to draw.
const CHANGES_MAX: usize = 64;

/// An event from the connection.
enum StreamEvent {
    /// A full snapshot after connecting.
    Snapshot(Change),
    Change(Change),
    /// The node does not respond.
    Lost(anyhow::Error),
}

/// Shows the live view. Without a terminal, prints the nodes once.
pub(super) async fn run(client: &Client, format: &ListFormat) -> Result<()> {
    let mut lines = open(client).await?;
    let mut cluster = Cluster::default();
    cluster.apply(next(&mut lines).await?)?;
    let has_format = format.quiet || format.format.is_some();
    let is_dumb = env::var("TERM").is_ok_and(|terminal| ["", "dumb"].contains(&&*terminal));
    if has_format || is_dumb || !io::stdout().is_terminal() {
        table(&cluster).print(format)?;
        if !has_format && !cluster.conditions.is_empty() {
            eprint!("{}", super::problems::describe(&cluster.conditions, jiff::Timestamp::now()));
            return Ok(());
        }
        // Standard output stays one table, which already has the problems of nodes.
        for problem in cluster
            .problems
            .iter()
            .flatten()
            .filter(|it| !has_format && it.object != SubjectKind::Node)
        {
            eprintln!("{} {}", problem.name, problem.text);
        }
        return Ok(());
    }
    let (sender, updates) = mpsc::channel(CHANGES_MAX);
    tokio::select! {
        never = follow(client, lines, sender) => match never? {},
        result = show(cluster, updates) => result,
    }
}

async fn open(client: &Client) -> Result<Lines> {
    let query = Query::new();
    let response = timeout(READ_TIMEOUT, client.open("/bramble/live", &query));
    let response = response.await.context("the node did not respond")??;
    Ok(Lines::of(response.into_body(), LINE_BYTES_MAX))
}

async fn next(lines: &mut Lines) -> Result<Change> {
    let change =
        timeout(READ_TIMEOUT, lines.next()).await.context("the node did not respond")??;
    change.context("the node closed the stream")
}

/// Forwards changes, and reconnects when the stream stalls.
async fn follow(
    client: &Client,
    mut lines: Lines,
    updates: mpsc::Sender<StreamEvent>,
) -> Result<!> {
    loop {
        // A timeout does not mean the node is down: without a leader it has no changes to send.
        while let Ok(change) = next(&mut lines).await {
            updates.send(StreamEvent::Change(change)).await?;
        }
        lines = loop {
            sleep(RECONNECT_DELAY).await;
            let connect = async {
                let mut lines = open(client).await?;
                let snapshot = next(&mut lines).await?;
                anyhow::Ok((lines, snapshot))
            };
            match connect.await {
                Ok((lines, snapshot)) => {
                    updates.send(StreamEvent::Snapshot(snapshot)).await?;
                    break lines;
                }
                Err(error) => updates.send(StreamEvent::Lost(error)).await?,
            }
        };
    }
}

/// Draws until the user quits.
async fn show(mut cluster: Cluster, mut updates: mpsc::Receiver<StreamEvent>) -> Result<()> {
    let mut terminal = Terminal::open().context("cannot draw on the terminal")?;
    let mut events = terminal::events();
    let is_coloured = env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let (mut view, mut disconnected, mut updated_at) = (View::default(), None, Instant::now());
    loop {
        let elapsed = u64::try_from(updated_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let lists = view.lists(&cluster, cluster.at.saturating_add(elapsed));
        let summary = match &disconnected {
            Some(error) => (format!("{error:#}. Retrying \u{2026}"), false),
            None => cluster.summary(),
        };
        let summary = (summary.0.as_str(), summary.1);
        let screen = Screen { summary, lists: &lists, view: &view, is_coloured };
        terminal.draw(|buffer| screen.draw(buffer))?;
        tokio::select! {
            event = events.recv() => match event.transpose()? {
                Some(Event::Key(key)) if view.press(key, &lists) => {}
                None | Some(Event::Key(_)) => return Ok(()),
                // A resize needs only the redraw that follows anyway.
                Some(_) => {}
            },
            update = updates.recv() => match update {
                Some(StreamEvent::Lost(error)) => disconnected = Some(error),
                Some(StreamEvent::Change(change)) => {
                    cluster.apply(change)?;
                    (disconnected, updated_at) = (None, Instant::now());
                }
                Some(StreamEvent::Snapshot(snapshot)) => {
                    cluster = Cluster::default();
                    cluster.apply(snapshot)?;
                    (disconnected, updated_at) = (None, Instant::now());
                }
                None => return Ok(()),
            },
            () = sleep(TICK) => {}
        }
    }
}

/// The node table for non-interactive output.
fn table(cluster: &Cluster) -> Table {
    const COLUMNS: &[(&str, &str)] = &[
        ("NODE", "Name"),
        ("ROLE", "Role"),
        ("CPU", "CPU"),
        ("MEMORY", "Memory"),
        ("TEMP", "Temperature"),
        ("DISK", "Disk"),
        ("TASKS", "Tasks"),
        ("UPTIME", "Uptime"),
        ("STATE", "State"),
    ];
    let mut table = Table::new(COLUMNS);
    for row in lists::nodes(cluster, cluster.at, 0).rows {
        let cells = COLUMNS
            .iter()
            .zip(row.cells)
            .map(|((_, field), cell)| (*field, cell.text.trim().to_owned()));
        table.row(cells.chain([("ID", row.id)]));
    }
    table
}

#[cfg(test)]
mod tests;

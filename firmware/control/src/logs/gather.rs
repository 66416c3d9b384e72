//! Reads the logs of several tasks from their nodes into one stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{NodeId, NodeState, TaskId};
use bramble_containers::{LogError, LogQuery};
use bramble_threads::JoinSet;
use futures_util::{StreamExt, future, stream};
use hyper::StatusCode;
use tokio::sync::mpsc;

use super::{
    Item,
    merge::{Entries, Entry, by_time},
    relay,
    source::{Source, Subject},
};
use crate::{
    Control, ControlError,
    peer::{self, Call},
    transfers::async_reader,
};

/// How many entries are buffered between the readers and the merge.
const BUFFERED_ENTRIES: usize = 256;
/// The maximum number of tasks per request to another node. Their IDs must fit into the path.
const BATCH: usize = 500;

/// Tasks whose logs are on the same node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Batch {
    node: NodeId,
    tasks: Vec<TaskId>,
}

impl Batch {
    fn of(sources: impl IntoIterator<Item = Source>) -> Vec<Self> {
        let mut by_node: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
        for source in sources {
            by_node.entry(source.node).or_default().push(source.task);
        }
        by_node
            .into_iter()
            .flat_map(|(node, tasks)| {
                let chunks = tasks.chunks(BATCH);
                chunks.map(|tasks| Self { node, tasks: tasks.to_vec() }).collect::<Vec<_>>()
            })
            .collect()
    }
}

/// Sends the existing lines, oldest first.
pub(super) async fn once(
    control: &Arc<Control>,
    subject: Subject,
    query: LogQuery,
    items: mpsc::Sender<Item>,
) {
    let sources: BTreeMap<TaskId, Source> =
        subject.sources(&control.cluster.state()).into_iter().map(|it| (it.task, it)).collect();
    let batches = Batch::of(sources.values().copied());
    let opened = future::join_all(batches.iter().map(|batch| open(control, batch, query))).await;
    let mut problems = BTreeSet::new();
    let mut streams = Vec::new();
    for stream in opened {
        match stream {
            Ok(stream) => streams.push(stream),
            Err(error) => drop(problems.insert(error.to_string())),
        }
    }
    let mut merged = std::pin::pin!(by_time(streams));
    while let Some(entry) = merged.next().await {
        match entry {
            Ok((task, line)) => {
                if let Some(source) = sources.get(&task)
                    && items.send(Item::Line(*source, line)).await.is_err()
                {
                    return;
                }
            }
            Err(error) => drop(problems.insert(error.to_string())),
        }
    }
    if !problems.is_empty() {
        let problems: Vec<_> = problems.into_iter().collect();
        let message = format!(
            "warning: incomplete log stream. some logs could not be retrieved for the following \
             reasons: {}\n",
            problems.join(", ")
        );
        let _ = items.send(Item::Incomplete(message)).await;
    }
}

/// An event while a log is followed.
enum Event {
    Entry(Entry),
    Changed,
    ReaderEnded(Batch, Result<(), ControlError>),
    Closed,
}

/// Sends existing and new lines, also of tasks that start later. When an unreachable node returns, its
/// logs resume after the last line received.
pub(super) async fn follow(
    control: &Arc<Control>,
    subject: Subject,
    query: LogQuery,
    items: mpsc::Sender<Item>,
) {
    let mut states = control.cluster.states.clone();
    let (entries, mut received) = mpsc::channel::<Entry>(BUFFERED_ENTRIES);
    let mut readers = JoinSet::new();
    let mut progress = Progress::default();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        for (batch, query) in progress.begin(subject.sources(&state), query) {
            let (control, entries) = (Arc::clone(control), entries.clone());
            readers.spawn(async move {
                let result = read(&control, &batch, query, &entries).await;
                (batch, result)
            });
        }
        let expects_more = match subject {
            Subject::Service(_) => subject.exists(&state),
            Subject::Task(task) => !progress.sources.contains_key(&task) && subject.exists(&state),
        };
        loop {
            if readers.is_empty() && received.is_empty() && !expects_more {
                return;
            }
            let event = tokio::select! {
                Some(entry) = received.recv() => Event::Entry(entry),
                Some(Ok((batch, result))) = readers.join_next(), if !readers.is_empty() => {
                    Event::ReaderEnded(batch, result)
                }
                changed = states.changed() => changed.map_or(Event::Closed, |()| Event::Changed),
                () = items.closed() => Event::Closed,
            };
            match event {
                Event::Entry((task, line)) => {
                    progress.last_timestamps.insert(task, line.at_nanoseconds);
                    if let Some(source) = progress.sources.get(&task)
                        && items.send(Item::Line(*source, line)).await.is_err()
                    {
                        return;
                    }
                }
                Event::ReaderEnded(batch, Err(_)) => progress.interrupted.extend(batch.tasks),
                Event::ReaderEnded(_, Ok(())) => {}
                Event::Changed => break,
                Event::Closed => return,
            }
        }
    }
}

/// Which logs are read, and how far.
#[derive(Default)]
struct Progress {
    /// The tasks whose log is being read or has been read.
    sources: BTreeMap<TaskId, Source>,
    /// The tasks whose node became unreachable during the read.
    interrupted: BTreeSet<TaskId>,
    /// The timestamp of each task's last line.
    last_timestamps: BTreeMap<TaskId, u64>,
    /// Whether the first tasks were requested. `tail` applies only to those.
    has_started: bool,
}

impl Progress {
    /// The reads to start: new tasks in batches, and each interrupted one from its last line.
    fn begin(&mut self, now: Vec<Source>, query: LogQuery) -> Vec<(Batch, LogQuery)> {
        let mut fresh = Vec::new();
        let mut reads = Vec::new();
        for source in now {
            if self.sources.insert(source.task, source).is_none() {
                fresh.push(source);
            } else if self.interrupted.remove(&source.task) {
                let seen = self.last_timestamps.get(&source.task);
                let since_nanoseconds =
                    seen.map_or(query.since_nanoseconds, |seen| Some(seen.saturating_add(1)));
                let batch = Batch { node: source.node, tasks: vec![source.task] };
                reads.push((batch, LogQuery { tail: None, since_nanoseconds, ..query }));
            }
        }
        // A task that starts after the request is shown in full.
        let tail = query.tail.filter(|_| !self.has_started);
        self.has_started = true;
        let fresh = Batch::of(fresh).into_iter();
        reads.extend(fresh.map(|batch| (batch, LogQuery { tail, ..query })));
        reads
    }
}

/// Forwards a batch's entries until its stream ends.
async fn read(
    control: &Arc<Control>,
    batch: &Batch,
    query: LogQuery,
    entries: &mpsc::Sender<Entry>,
) -> Result<(), ControlError> {
    let mut log = open(control, batch, query).await?;
    while let Some(entry) = log.next().await {
        if entries.send(entry?).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Opens the logs of tasks, wherever they are.
async fn open(
    control: &Arc<Control>,
    batch: &Batch,
    query: LogQuery,
) -> Result<Entries, ControlError> {
    if batch.node == control.cluster.node {
        return local(control, &batch.tasks, query);
    }
    if control.cluster.state().node(batch.node).is_none_or(|it| it.status.state == NodeState::Down)
    {
        return Err(peer::unavailable(control, batch.node));
    }
    let response = peer::open(control, batch.node, &Call::get(path(batch, query))).await?;
    match response.status() {
        StatusCode::OK => Ok(relay::entries(async_reader(response.into_body()))),
        status => Err(ControlError::Unavailable(format!("node {} returned {status}", batch.node))),
    }
}

/// The logs of tasks on this node. Tasks without a log are skipped.
pub fn local(
    control: &Control,
    tasks: &[TaskId],
    query: LogQuery,
) -> Result<Entries, ControlError> {
    let mut streams: Vec<Entries> = Vec::new();
    for task in tasks.iter().copied() {
        let log = match control.containers.log(task, query) {
            Err(LogError::NotFound { .. }) => continue,
            log => log.map_err(|error| ControlError::internal(&error))?,
        };
        let entries = log.map(move |entry| match entry {
            Ok(entry) => Ok((task, entry)),
            Err(error) => Err(ControlError::internal(&error)),
        });
        streams.push(entries.boxed());
    }
    Ok(if query.follow { stream::select_all(streams).boxed() } else { by_time(streams).boxed() })
}

fn path(batch: &Batch, query: LogQuery) -> String {
    let tasks: Vec<String> = batch.tasks.iter().map(ToString::to_string).collect();
    let mut path = format!("/bramble/log?tasks={}", tasks.join(","));
    if query.follow {
        path.push_str("&follow=1");
    }
    if let Some(tail) = query.tail {
        path.push_str(&format!("&tail={tail}"));
    }
    for (name, instant) in [("since", query.since_nanoseconds), ("until", query.until_nanoseconds)]
    {
        if let Some(at) = instant {
            let (seconds, rest) = (at / 1_000_000_000, at % 1_000_000_000);
            path.push_str(&format!("&{name}={seconds}.{rest:09}"));
        }
    }
    path
}

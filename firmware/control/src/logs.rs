//! Gathers the logs of services and tasks from the nodes that run them.
//!
//! Each node serves the logs of its own containers (`/bramble/log`). The leader reads from every node
//! that has a part of a log, over one connection each. It merges existing lines by timestamp, and
//! followed lines in the order of arrival.

mod gather;
mod merge;
pub mod relay;
mod source;

use std::sync::Arc;

use bramble_containers::{LogEntry, LogQuery};
use futures_util::{Stream, stream};
use tokio::sync::mpsc;

pub use self::{
    gather::local,
    source::{Source, Subject},
};
use crate::Control;

/// How many lines are buffered for a slow client.
const BUFFERED_LINES: usize = 256;

/// An item of a gathered log.
#[derive(Debug)]
pub enum Item {
    /// A line, and the task that wrote it.
    Line(Source, LogEntry),
    /// The last item of a log that lacks some tasks; it explains why.
    Incomplete(String),
}

/// Streams the log of a service or task.
pub fn read(control: Arc<Control>, subject: Subject, query: LogQuery) -> impl Stream<Item = Item> {
    let (items, mut received) = mpsc::channel(BUFFERED_LINES);
    bramble_threads::spawn(async move {
        if query.follow {
            gather::follow(&control, subject, query, items).await;
        } else {
            gather::once(&control, subject, query, items).await;
        }
    });
    stream::poll_fn(move |context| received.poll_recv(context))
}

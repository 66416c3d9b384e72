//! Derives cluster events from state changes: once for all subscribers, and only while there are any.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bramble_cluster::{Changes, ClusterState};
use futures_util::{Stream, StreamExt, stream};
use tokio::{
    sync::{
        broadcast::{self, error::RecvError},
        watch,
    },
    time::sleep,
};

use super::event::Event;

/// How many changes a subscriber may lag before it misses some.
const LAG_MAX: usize = 1_024;
/// Events within this time are sent together.
const BATCH_WINDOW: Duration = Duration::from_millis(20);

type States = watch::Receiver<Arc<ClusterState>>;
type Sender = broadcast::Sender<Vec<Arc<Event>>>;

/// The source of cluster events. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<Mutex<Option<Sender>>>);

impl Feed {
    /// Subscribes to future events.
    pub fn listen(&self, states: &States) -> impl Stream<Item = Arc<Event>> + use<> {
        let mut sender = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sender = sender.get_or_insert_with(|| {
            bramble_threads::spawn(
                self.clone().publish(states.clone(), Arc::clone(&states.borrow())),
            );
            Sender::new(LAG_MAX)
        });
        let changes = stream::unfold(sender.subscribe(), |mut changes| async move {
            if changes.is_empty() {
                sleep(BATCH_WINDOW).await;
            }
            match changes.recv().await {
                Err(RecvError::Closed) => None,
                events => Some((events.unwrap_or_default(), changes)),
            }
        });
        changes.flat_map(stream::iter)
    }

    /// Runs until a change finds no subscriber.
    async fn publish(self, mut states: States, mut before: Arc<ClusterState>) {
        loop {
            let is_closed = states.changed().await.is_err();
            let after = Arc::clone(&states.borrow_and_update());
            let events = Event::all(&Changes::between(&before, &after));
            let events = events.into_iter().map(Arc::new).collect();
            before = after;
            let mut sender = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if sender.take_if(|sender| sender.send(events).is_err() || is_closed).is_some() {
                return;
            }
        }
    }
}

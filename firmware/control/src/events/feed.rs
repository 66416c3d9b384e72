//! What happens in the cluster, found out once for all who listen, and not at all for nobody.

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

use super::event::{Event, Written};

/// Changes that a client may be behind; one that reads more slowly misses some.
const BEHIND: usize = 1_024;
/// What follows an event within this time is sent in one piece.
const GATHER: Duration = Duration::from_millis(20);

type States = watch::Receiver<Arc<ClusterState>>;
type Sender = broadcast::Sender<Vec<Arc<Written>>>;

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<Mutex<Option<Sender>>>);

impl Feed {
    /// What happens from now on.
    pub fn listen(&self, states: &States) -> impl Stream<Item = Arc<Written>> + use<> {
        let mut sender = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sender = sender.get_or_insert_with(|| {
            bramble_threads::spawn(self.clone().tell(states.clone(), Arc::clone(&states.borrow())));
            Sender::new(BEHIND)
        });
        let changes = stream::unfold(sender.subscribe(), |mut changes| async move {
            if changes.is_empty() {
                sleep(GATHER).await;
            }
            match changes.recv().await {
                Err(RecvError::Closed) => None,
                events => Some((events.unwrap_or_default(), changes)),
            }
        });
        changes.flat_map(stream::iter)
    }

    /// Goes on until something happens that nobody listens to.
    async fn tell(self, mut states: States, mut before: Arc<ClusterState>) {
        loop {
            let is_over = states.changed().await.is_err();
            let after = Arc::clone(&states.borrow_and_update());
            let events = Event::all(&Changes::between(&before, &after));
            let events = events.into_iter().map(Event::written).collect();
            before = after;
            let mut sender = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if sender.take_if(|sender| sender.send(events).is_err() || is_over).is_some() {
                return;
            }
        }
    }
}

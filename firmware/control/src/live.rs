//! A live view of nodes, services and tasks: a full snapshot, then its changes.
//!
//! One task renders the view for all viewers, and none runs while there is no viewer.

mod snapshot;

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, stream};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use self::snapshot::render;
use crate::{Control, live_view::View};

/// The minimum time between two snapshots.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum age of the sensor readings.
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum time between two lines, so that viewers can detect a lost connection.
const HEARTBEAT: Duration = Duration::from_millis(2_500);

/// Follows the view, as lines of JSON.
pub fn follow(control: &Arc<Control>) -> impl Stream<Item = String> + use<> {
    let subscription = control.live.join(|| {
        let (sender, views) = watch::channel(Arc::new(render(&View::default(), control)));
        (views, bramble_threads::spawn(refresh(Arc::clone(control), sender)))
    });
    let views = subscription.views.clone();
    let start = (subscription, views, Arc::<View>::default());
    stream::unfold(start, |(subscription, mut views, sent)| async move {
        let deadline = Instant::now() + HEARTBEAT;
        loop {
            let now = Arc::clone(&views.borrow_and_update());
            if let Some(line) = now.since(&sent) {
                return Some((line, (subscription, views, now)));
            }
            match timeout_at(deadline, views.changed()).await {
                Ok(changed) => changed.ok()?,
                Err(_) => return Some((now.heartbeat(), (subscription, views, now))),
            }
        }
    })
}

async fn refresh(control: Arc<Control>, views: watch::Sender<Arc<View>>) {
    let mut states = control.cluster.states.clone();
    loop {
        let _ = timeout(MAX_INTERVAL, states.changed()).await;
        let next = render(&views.borrow(), &control);
        views.send_replace(Arc::new(next));
        sleep(MIN_INTERVAL).await;
    }
}

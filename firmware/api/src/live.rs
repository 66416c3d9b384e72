//! `/bramble/live`: all that a person looks at, and then what becomes different, a line of JSON a time.
//!
//! However many look, it is drawn once; while nobody does, not at all.

mod drawing;
mod picture;
mod viewers;

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};
use futures_util::stream;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

pub use self::viewers::Live;
use self::{drawing::draw, picture::Picture, viewers::Viewing};
use crate::{
    api::Api,
    routes::{Answerer, Routes},
};

/// Between two drawings: a person sees no more.
const EVERY: Duration = Duration::from_millis(100);
/// How old the sensors' readings may become.
const READINGS: Duration = Duration::from_secs(2);

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader).read("/bramble/live", get(live))
}

/// `GET /bramble/live`
async fn live(State(api): State<Arc<Api>>) -> Response {
    let viewing = join(&api);
    let pictures = viewing.pictures.clone();
    let begin = (viewing, pictures, Arc::<Picture>::default());
    let lines = stream::unfold(begin, |(viewing, mut pictures, told)| async move {
        loop {
            let now = Arc::clone(&pictures.borrow_and_update());
            if let Some(line) = now.since(&told) {
                return Some((Ok::<_, Infallible>(line), (viewing, pictures, now)));
            }
            pictures.changed().await.ok()?;
        }
    });
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

/// Joins those who look; the first one has the drawing begin.
fn join(api: &Arc<Api>) -> Arc<Viewing> {
    api.live.join(|| {
        let (sender, pictures) = watch::channel(Arc::new(draw(&Picture::default(), api)));
        (pictures, bramble_threads::spawn(go_on(Arc::clone(api), sender)))
    })
}

async fn go_on(api: Arc<Api>, pictures: watch::Sender<Arc<Picture>>) {
    let mut states = api.cluster.states.clone();
    loop {
        // Whether it changed or time passed, what follows is the same.
        let _ = timeout(READINGS, states.changed()).await;
        let next = draw(&pictures.borrow(), &api);
        pictures.send_replace(Arc::new(next));
        sleep(EVERY).await;
    }
}

#[cfg(test)]
mod tests;

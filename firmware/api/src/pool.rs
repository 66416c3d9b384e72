//! Connections to the APIs of other boards, kept for the next request: a new one costs a handshake of TLS.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    http::{Request, header},
};
use bramble_cluster::{NodeId, Peer};
use bramble_manager::Dial;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

/// Connections that wait; the oldest gives way. The other board closes one that is not used for minutes.
const IDLE: usize = 4;
/// A kept connection that does not answer within this time is given up for a new one.
const PING: Duration = Duration::from_millis(200);

type Idle = VecDeque<(NodeId, SendRequest<Body>)>;

/// Clones share the connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Idle>>);

impl Pool {
    /// A connection that the board has answered on just now. A change that is sent to a board which is gone
    /// could not be sent again: nobody would know whether it was made.
    pub(crate) async fn take(&self, node: NodeId, dial: &Dial) -> io::Result<SendRequest<Body>> {
        if let Ok(Some(sender)) = timeout(PING, self.kept(node)).await {
            return Ok(sender);
        }
        let stream = dial(Peer { id: node, addresses: Vec::new() }).await?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        bramble_threads::spawn(connection.with_upgrades());
        Ok(sender)
    }

    /// Keeps a connection, once its answer was read to the end.
    pub(crate) fn give_back(&self, node: NodeId, mut sender: SendRequest<Body>) {
        let pool = self.clone();
        bramble_threads::spawn(async move {
            if sender.ready().await.is_ok() {
                let mut idle = pool.idle();
                idle.push_front((node, sender));
                idle.truncate(IDLE);
            }
        });
    }

    async fn kept(&self, node: NodeId) -> Option<SendRequest<Body>> {
        let (_, mut sender) = {
            let mut idle = self.idle();
            let place = idle.iter().position(|(to, _)| *to == node)?;
            idle.remove(place)?
        };
        let ping = Request::head("/_ping").header(header::HOST, "bramble").body(Body::empty());
        sender.send_request(ping.ok()?).await.ok()?;
        sender.ready().await.ok().map(|()| sender)
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use tokio::{io::duplex, sync::mpsc, task::yield_now};

    use super::*;
    use crate::connections::{Client, Connections};

    #[tokio::test]
    async fn a_connection_is_used_again_until_its_board_falls_silent() {
        let (node, pool) = (NodeId::from_random(1), Pool::default());
        let (dialled, mut calls) = mpsc::channel(9);
        let dial: Dial = Arc::new(move |_| {
            let (near, far) = duplex(1_024);
            dialled.try_send(far).unwrap();
            Box::pin(async { Ok(Box::new(near) as _) })
        });
        let use_one = async || {
            pool.give_back(node, pool.take(node, &dial).await.unwrap());
            while pool.idle().is_empty() {
                yield_now().await;
            }
        };
        use_one().await;
        let _silent = calls.try_recv().unwrap();
        use_one().await;
        let second = calls.try_recv().expect("the first did not answer");
        tokio::spawn(Connections::default().serve(second, Client::Board(node), Router::new()));
        use_one().await;
        use_one().await;
        assert!(calls.is_empty());
    }
}

//! Idle connections to the APIs of other nodes. A new connection costs a TLS handshake.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::{NodeId, Peer};
use bramble_http::Body;
use bramble_manager::Dial;
use hyper::{
    Request,
    client::conn::http1::{SendRequest, handshake},
    header,
};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

/// The maximum number of idle connections. The peer closes them after some minutes.
const MAX_IDLE: usize = 4;
/// An idle connection that does not respond within this time is replaced.
const PING_TIMEOUT: Duration = Duration::from_millis(200);

type IdleConnections = VecDeque<(NodeId, SendRequest<Body>)>;

/// Clones share the connections.
#[derive(Debug, Clone, Default)]
pub struct Pool(Arc<Mutex<IdleConnections>>);

impl Pool {
    /// A connection that is known to work. A change sent on a dead one could not be retried, because
    /// its outcome would be unknown.
    pub(crate) async fn take(&self, node: NodeId, dial: &Dial) -> io::Result<SendRequest<Body>> {
        if let Ok(Some(sender)) = timeout(PING_TIMEOUT, self.reuse(node)).await {
            return Ok(sender);
        }
        let stream = dial(Peer { id: node, addresses: Vec::new() }).await?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        bramble_threads::spawn(connection.with_upgrades());
        Ok(sender)
    }

    /// Returns a connection to the pool once its response has been read.
    pub(crate) fn release(&self, node: NodeId, mut sender: SendRequest<Body>) {
        let pool = self.clone();
        bramble_threads::spawn(async move {
            if sender.ready().await.is_ok() {
                let mut idle = pool.idle();
                idle.push_front((node, sender));
                idle.truncate(MAX_IDLE);
            }
        });
    }

    async fn reuse(&self, node: NodeId) -> Option<SendRequest<Body>> {
        let (_, mut sender) = {
            let mut idle = self.idle();
            let index = idle.iter().position(|(to, _)| *to == node)?;
            idle.remove(index)?
        };
        let ping = Request::head("/_ping").header(header::HOST, "bramble").body(Body::default());
        sender.send_request(ping.ok()?).await.ok()?;
        sender.ready().await.ok().map(|()| sender)
    }

    fn idle(&self) -> MutexGuard<'_, IdleConnections> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
#[cfg(test)]
mod tests {

    use hyper::{Response, server::conn::http1, service::service_fn};
    use tokio::{io::duplex, sync::mpsc, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_connection_is_reused_until_its_node_stops_responding() {
        let (node, pool) = (NodeId::from_random(1), Pool::default());
        let (dialled, mut calls) = mpsc::channel(9);
        let dial: Dial = Arc::new(move |_| {
            let (near, far) = duplex(1_024);
            dialled.try_send(far).unwrap();
            Box::pin(async { Ok(Box::new(near) as _) })
        });
        let use_one = async || {
            pool.release(node, pool.take(node, &dial).await.unwrap());
            while pool.idle().is_empty() {
                yield_now().await;
            }
        };
        use_one().await;
        let _silent = calls.try_recv().unwrap();
        use_one().await;
        let second = calls.try_recv().expect("the first did not respond");
        let service = service_fn(async |_| Ok::<_, !>(Response::new(Body::default())));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(second), service));
        use_one().await;
        use_one().await;
        assert!(calls.is_empty());
    }
}

//! Serves this node's images to other nodes.

use bramble_images::ImageStore;
use bramble_peering::PeerStream;
use bramble_threads::JoinSet;
use tokio::sync::mpsc;

/// The maximum number of concurrent streams.
const MAX_STREAMS: usize = 32;

/// Peering has shut down, so no more streams will arrive.
#[derive(Debug)]
pub(crate) struct PeeringClosed;

/// Serves blob requests until `incoming` closes.
pub(crate) async fn serve(
    images: ImageStore,
    mut incoming: mpsc::Receiver<PeerStream>,
) -> Result<!, PeeringClosed> {
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            stream = incoming.recv(), if streams.len() < MAX_STREAMS => {
                let stream = stream.ok_or(PeeringClosed)?;
                let images = images.clone();
                streams.spawn(async move {
                    let peer = stream.peer();
                    if let Err(error) = images.serve(stream).await {
                        tracing::debug!(%peer, %error, "peer disconnected during a blob transfer");
                    }
                });
            }
            Some(result) = streams.join_next() => {
                if let Err(error) = result {
                    tracing::error!(%error, "blob transfer panicked");
                }
            }
        }
    }
}

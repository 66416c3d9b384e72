//! The server side of blob transfers.

use std::{
    io::{self, Seek, SeekFrom},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::Digest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::{CHUNK_BYTES, Reply, Request, parse, receive, send, send_chunk};
use crate::{BlobError, ImageStore};

/// How long a stream may be idle between two requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Poll interval for a blob that is being downloaded.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Serving a stream failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The peer disconnected, timed out or violated the protocol.
    #[error("the blob transfer was interrupted")]
    Interrupted(#[from] io::Error),
}

impl ImageStore {
    /// Serves one stream until it closes. Concurrent transfers are limited across all streams.
    pub async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<(), ServeError> {
        let mut frame = Vec::new();
        let mut chunk = vec![0; CHUNK_BYTES];
        while receive(&mut stream, &mut frame, IDLE_TIMEOUT).await? {
            let Request::Blob { digest, offset } = parse(&frame)?;
            if let Some(bytes) = self.registries().documents().get(digest).filter(|_| offset == 0) {
                send(&mut stream, &mut frame, &Reply::Begin { size: bytes.len() as u64 }).await?;
                for part in bytes.chunks(CHUNK_BYTES) {
                    send_chunk(&mut stream, &mut frame, part).await?;
                }
                send(&mut stream, &mut frame, &Reply::End).await?;
                continue;
            }
            // Peers wait for this node's registry download and then copy the blob from here.
            while self.inner.is_downloading(digest) {
                send(&mut stream, &mut frame, &Reply::Later).await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            // The semaphore is never closed.
            let _permit = self.inner.served.acquire().await.ok();
            match self.open_at(digest, offset).await {
                Ok((size, file)) => {
                    send(&mut stream, &mut frame, &Reply::Begin { size }).await?;
                    let mut rest = tokio::fs::File::from_std(file).take(size - offset);
                    loop {
                        let count = rest.read(&mut chunk).await?;
                        if count == 0 {
                            break;
                        }
                        send_chunk(&mut stream, &mut frame, &chunk[..count]).await?;
                    }
                    send(&mut stream, &mut frame, &Reply::End).await?;
                }
                Err(BlobError::Missing { .. }) => {
                    send(&mut stream, &mut frame, &Reply::Missing).await?;
                }
                Err(error) => {
                    let reason = error.to_string();
                    send(&mut stream, &mut frame, &Reply::Failed(&reason)).await?;
                }
            }
        }
        Ok(())
    }

    async fn open_at(
        &self,
        digest: Digest,
        offset: u64,
    ) -> Result<(u64, std::fs::File), BlobError> {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || {
            let (mut file, size) = inner.blobs.open_blob(digest, None)?;
            if offset > size {
                return Err(BlobError::WrongSize { digest, expected: offset, found: size });
            }
            file.seek(SeekFrom::Start(offset)).map_err(|source| BlobError::Io {
                action: "read",
                path: inner.blobs.path(digest),
                source,
            })?;
            Ok((size, file))
        })
        .await
    }
}

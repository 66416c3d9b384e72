//! A session's requests, with retries and with the cache of documents.

use bramble_cluster::Digest;
use bytes::Bytes;
use hyper::{Method, header::LINK};

use super::{Call, Content, RegistryError, RegistryResponse, Session};
use crate::{
    BlobRef,
    registry::source::{MANIFEST_BYTES, manifest_call},
};

/// A response that has been read to its end.
pub(in crate::registry) struct Buffered {
    pub(in crate::registry) bytes: Bytes,
    /// The `Link` header.
    pub(in crate::registry) link: Option<String>,
}

impl Call {
    /// A copy without the body.
    fn repeated(&self) -> Self {
        Self {
            method: self.method.clone(),
            target: self.target.clone(),
            headers: self.headers.clone(),
            content: Content::Nothing,
            allowed: self.allowed,
        }
    }
}

impl Session {
    /// Sends a request, authenticating if necessary. An error status is returned as an error. A
    /// read is repeated after a temporary failure.
    pub async fn send(&mut self, call: Call) -> Result<RegistryResponse, RegistryError> {
        if ![Method::GET, Method::HEAD].contains(&call.method) {
            return self.send_once(call).await;
        }
        let mut retries = self.server.retries(self.is_mirror);
        loop {
            match self.send_once(call.repeated()).await {
                Err(error) if retries.wait(&error).await => {}
                result => return result,
            }
        }
    }

    /// Reads a response of at most `limit` bytes. It is also requested again if it is interrupted.
    pub(in crate::registry) async fn read(
        &mut self,
        call: Call,
        limit: usize,
    ) -> Result<Buffered, RegistryError> {
        let mut retries = self.server.retries(self.is_mirror);
        loop {
            let repeated = call.repeated();
            let attempt = async {
                let response = self.send_once(repeated).await?;
                let link = response.header(LINK).map(str::to_owned);
                Ok(Buffered { link, bytes: response.bytes(limit).await? })
            };
            match attempt.await {
                Err(error) if retries.wait(&error).await => {}
                result => return result,
            }
        }
    }

    /// The digest that the registry has for a tag or a digest. `HEAD` does not count as a pull.
    pub(in crate::registry) async fn digest(
        &mut self,
        reference: &str,
    ) -> Result<Digest, RegistryError> {
        let response = match self.send(manifest_call(Method::HEAD, reference)).await {
            Err(error) if error.repeat_after().is_some() => return Err(error),
            Err(error @ RegistryError::Unreachable { .. }) => return Err(error),
            response => response.ok(),
        };
        let digest = response.and_then(|response| {
            let stated = || response.header("docker-content-digest")?.parse().ok();
            reference.parse().ok().or_else(stated)
        });
        if let Some(digest) = digest {
            return Ok(digest);
        }
        // A registry may omit the header or not support HEAD, and only a body explains a refusal.
        let document = self.read(manifest_call(Method::GET, reference), MANIFEST_BYTES).await?;
        let digest = self.registries.documents().insert(&document.bytes);
        if reference.parse::<Digest>().is_ok_and(|requested| requested != digest) {
            return Err(self.mismatch());
        }
        Ok(digest)
    }

    /// A manifest, index or configuration, which is downloaded only if it is not cached.
    pub(in crate::registry) async fn document(
        &mut self,
        wanted: BlobRef,
    ) -> Result<Bytes, RegistryError> {
        let lock = self.registries.documents().download_lock(wanted.digest());
        let _guard = lock.lock().await;
        if let Some(bytes) = self.cached(wanted.digest()) {
            return Ok(bytes);
        }
        let call = match wanted {
            BlobRef::Manifest(digest) => manifest_call(Method::GET, &digest.to_string()),
            BlobRef::Blob(digest) => Call::new(Method::GET, format!("blobs/{digest}")),
        };
        let bytes = self.read(call, MANIFEST_BYTES).await?.bytes;
        if self.registries.documents().insert(&bytes) != wanted.digest() {
            return Err(self.mismatch());
        }
        Ok(bytes)
    }

    pub(in crate::registry) fn cached(&self, digest: Digest) -> Option<Bytes> {
        self.registries.documents().get(digest)
    }

    fn mismatch(&self) -> RegistryError {
        self.protocol_error("sent data that does not match the digest")
    }
}

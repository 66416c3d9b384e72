//! A stub registry that serves a store's blobs, with injectable faults.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bramble_cluster::{Digest, ImageName};
use bramble_images::{ImageStore, Registries, RegistrySource, StoredImage};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, Incoming},
    header,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The expected basic credentials.
pub(crate) const USER: &str = "Basic bWU6c2VjcmV0";

/// An injected fault or quirk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The registry requires a token, and issues one to `me` with the password `secret`.
    Private,
    /// The registry sends blobs that never end.
    Endless,
    /// The registry sends the wrong blob content.
    WrongContent,
    /// The registry ignores ranges.
    IgnoresRange,
    /// The registry redirects blob requests to another local port, which must not receive a token.
    Redirect(u16),
    /// The registry reports that the rate limit is reached.
    RateLimited,
    /// The registry omits `Content-Length` from blobs.
    Chunked,
    /// The registry requires a token, and issues one to anonymous clients only. `HEAD` reports
    /// digests.
    Public,
    /// The first `count` requests whose path contains `path` fail.
    Busy { path: &'static str, count: usize, status: u16, retry_after: &'static str },
}

/// A registry that serves `app` from a directory of blobs.
#[derive(Debug)]
pub(crate) struct Registry {
    blobs: BTreeMap<Digest, Bytes>,
    manifests: BTreeMap<String, Bytes>,
    faults: Vec<Fault>,
    /// The byte counts after which successive blob responses are interrupted.
    cuts: Mutex<Vec<u64>>,
    port: u16,
    pub(crate) requests: Mutex<Vec<String>>,
}

impl Registry {
    /// Serves a stored image under the tag `1`.
    pub(crate) async fn start(
        directory: &std::path::Path,
        image: &StoredImage,
        faults: &[Fault],
        cuts: &[u64],
    ) -> Arc<Self> {
        let listener = TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let read = |digest: &Digest| {
            let bytes = fs::read(directory.join("blobs/sha256").join(digest.hex())).unwrap();
            (*digest, Bytes::from(bytes))
        };
        let blobs: BTreeMap<_, _> = image.blobs.keys().map(read).collect();
        let mut manifests = BTreeMap::new();
        for &digest in image.blobs.keys() {
            manifests.insert(digest.to_string(), blobs[&digest].clone());
        }
        manifests.insert("1".to_owned(), blobs[&image.digest].clone());
        let registry = Arc::new(Self {
            blobs,
            manifests,
            faults: faults.to_vec(),
            cuts: Mutex::new(cuts.to_vec()),
            port: listener.local_addr().unwrap().port(),
            requests: Mutex::default(),
        });
        let serving = Arc::clone(&registry);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let registry = Arc::clone(&serving);
                let service = service_fn(move |request| {
                    let response = registry.respond(&request);
                    async move { Ok::<_, !>(response) }
                });
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        registry
    }

    /// The name of its image.
    pub(crate) fn name(&self) -> ImageName {
        format!("{}/app:1", self.address()).parse().unwrap()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    pub(crate) fn source(&self) -> RegistrySource {
        let access = bramble_images::Access::Pull;
        RegistrySource::new(Registries::default().session(&self.name(), None, access))
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        let user = request.headers().get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
        let suffix = if user.is_some() { " with authorization" } else { "" };
        self.requests.lock().unwrap().push(format!("{} {path}{suffix}", request.method()));
        if path == "/token" {
            let (status, text) = match user {
                _ if user == self.has(Fault::Private).then_some(USER) => {
                    (StatusCode::OK, r#"{"token":"let-me-in"}"#)
                }
                _ => (StatusCode::UNAUTHORIZED, r#"{"details":"incorrect username or password"}"#),
            };
            return respond(status, text);
        }
        if let Some(response) = self.outage(path) {
            return response;
        }
        if (self.has(Fault::Private) || self.has(Fault::Public)) && user != Some("Bearer let-me-in")
        {
            let text =
                r#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}"#;
            let mut response = respond(StatusCode::UNAUTHORIZED, text);
            let challenge =
                format!("Bearer realm=\"http://{}/token\",service=\"x\"", self.address());
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge.parse().unwrap());
            return response;
        }
        if self.has(Fault::RateLimited) && path != "/v2/" {
            let text = r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"enough for today"}]}"#;
            return respond(StatusCode::TOO_MANY_REQUESTS, text);
        }
        if path == "/v2/" {
            return respond(StatusCode::OK, "{}");
        }
        if let Some(reference) = path.strip_prefix("/v2/app/manifests/") {
            return match self.manifests.get(reference) {
                Some(bytes) if request.method() == Method::HEAD => {
                    let mut response = respond(StatusCode::OK, "");
                    response.headers_mut().insert(header::CONTENT_LENGTH, bytes.len().into());
                    if self.has(Fault::Public) {
                        let digest = bramble_images::digest_of(bytes).to_string().parse().unwrap();
                        response.headers_mut().insert("docker-content-digest", digest);
                    }
                    response
                }
                Some(bytes) => respond(StatusCode::OK, bytes.clone()),
                None => {
                    let text =
                        r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#;
                    respond(StatusCode::NOT_FOUND, text)
                }
            };
        }
        let digest = path.strip_prefix("/v2/app/blobs/").and_then(|digest| digest.parse().ok());
        match digest.and_then(|digest| self.blobs.get(&digest)) {
            Some(bytes) => self.blob(request, bytes),
            None => respond(StatusCode::NOT_FOUND, ""),
        }
    }

    fn outage(&self, requested: &str) -> Option<Response<Body>> {
        let Fault::Busy { path, count, status, retry_after } = *self.faults.first()? else {
            return None;
        };
        let seen = self.requests.lock().unwrap().iter().filter(|it| it.contains(path)).count();
        let mut response = respond(StatusCode::from_u16(status).unwrap(), "");
        response.headers_mut().insert(header::RETRY_AFTER, retry_after.parse().unwrap());
        (requested.contains(path) && seen <= count).then_some(response)
    }

    fn blob(&self, request: &Request<Incoming>, bytes: &Bytes) -> Response<Body> {
        let redirect = self.faults.iter().find_map(|fault| match fault {
            Fault::Redirect(port) => Some(port),
            _ => None,
        });
        if let Some(port) = redirect {
            let mut response = respond(StatusCode::TEMPORARY_REDIRECT, "");
            let location = format!("http://127.0.0.1:{port}{}", request.uri());
            response.headers_mut().insert(header::LOCATION, location.parse().unwrap());
            return response;
        }
        let swapped = Bytes::from(vec![b'x'; bytes.len()]);
        let bytes = if self.has(Fault::WrongContent) { &swapped } else { bytes };
        let range = request.headers().get(header::RANGE).and_then(|range| range.to_str().ok());
        let range = range.and_then(|it| it.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok());
        let offset: usize = range.filter(|_| !self.has(Fault::IgnoresRange)).unwrap_or(0);
        if offset > 0 && offset >= bytes.len() {
            let mut response = respond(StatusCode::RANGE_NOT_SATISFIABLE, "");
            let value = format!("bytes */{}", bytes.len()).parse().unwrap();
            response.headers_mut().insert(header::CONTENT_RANGE, value);
            return response;
        }
        let rest = bytes.slice(offset..);
        let length = rest.len();
        let mut cuts = self.cuts.lock().unwrap();
        let cut = (!cuts.is_empty()).then(|| cuts.remove(0));
        let cut = cut.and_then(|cut| usize::try_from(cut).ok()).filter(|cut| *cut < length);
        let data = stream::iter([Ok(Frame::data(rest.slice(..cut.unwrap_or(length))))]);
        let end = stream::iter(cut).then(|_| async {
            // Let the preceding data reach the client.
            tokio::time::sleep(Duration::from_millis(20)).await;
            Err(io::Error::other("cut"))
        });
        let mut body: Body = StreamBody::new(data.chain(end)).boxed_unsync();
        if self.has(Fault::Endless) {
            let more = stream::repeat(Bytes::from_static(&[b'x'; 65_536]));
            body = StreamBody::new(more.map(|more| Ok(Frame::data(more)))).boxed_unsync();
        }
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        if !self.has(Fault::Endless) && !self.has(Fault::Chunked) {
            headers.insert(header::CONTENT_LENGTH, length.into());
        }
        if offset > 0 {
            let value = format!("bytes {offset}-{}/{}", bytes.len() - 1, bytes.len());
            headers.insert(header::CONTENT_RANGE, value.parse().unwrap());
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        response
    }
}

fn respond(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let body = Full::new(text.into()).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}

/// Pulls the registry's image into a store.
pub(crate) async fn pull(
    store: &ImageStore,
    registry: &Registry,
    credentials: Option<bramble_images::Credentials>,
) -> Result<bramble_images::Pulled, bramble_images::PullError> {
    store.pull(&registry.name(), credentials, |_| Vec::new(), |_| {}).await
}

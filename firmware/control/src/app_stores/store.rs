//! Downloads a store's files. Every request goes to the origin that the administrator configured, or
//! to the second origin of a default store.

use std::{collections::BTreeMap, time::Duration};

use bramble_catalog::{
    Credit, Details, ENTRY_BYTES, Entry, INDEX_BYTES, Index, Listing, read_credit, read_details,
    read_index, searchable,
};
use bramble_cluster::chain;
use bramble_http::{Client, Connector, Redirects};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::select_ok, stream::FuturesUnordered};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::StatusCode;
use tokio::{
    sync::{Mutex, MutexGuard, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use crate::ControlError;

/// The timeout for one file. An index and an entry together must take less than a node waits for
/// the leader.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a file may take before the second origin is asked as well.
const FALLBACK_DELAY: Duration = Duration::from_secs(3);
/// How many files of a store are in transfer at a time.
const DOWNLOADS: usize = 16;
/// How long a search waits for descriptions. The next search continues with the rest.
const DESCRIPTIONS_TIMEOUT: Duration = Duration::from_secs(6);

/// The searchable descriptions of a store's entries, by ID. `None` marks one that failed, which is
/// not requested again until the index is.
pub(crate) type Descriptions = BTreeMap<String, Option<String>>;

/// A store whose index has been read.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) index: Index,
    pub(crate) credit: Credit,
    /// The URL of the index's directory. The index's own `base_url` is not trusted.
    directory: String,
    /// The URL of another directory with the same files.
    fallback: Option<String>,
    client: Client,
    downloads: Semaphore,
    descriptions: Mutex<Descriptions>,
}

impl Store {
    pub(crate) async fn load(
        connector: Connector,
        url: &str,
        fallback: Option<String>,
    ) -> Result<Self, ControlError> {
        let (directory, file) = url.rsplit_once('/').unwrap_or((url, ""));
        let store = Self {
            index: Index::default(),
            credit: Credit::default(),
            directory: directory.to_owned(),
            fallback,
            client: Client::new(connector),
            downloads: Semaphore::new(DOWNLOADS),
            descriptions: Mutex::default(),
        };
        let (index, credit) =
            tokio::join!(store.read(file, INDEX_BYTES), store.read("store.json", ENTRY_BYTES));
        let bytes = index?;
        let index = bramble_threads::blocking(move || read_index(&bytes)).await;
        let index = index.map_err(|error| bad_gateway(format!("{url}: {error}")))?;
        let credit = credit.ok().and_then(|bytes| read_credit(&bytes).ok()).unwrap_or_default();
        Ok(Self { index, credit, ..store })
    }

    pub(crate) fn listing(&self, id: &str) -> Result<&Listing, ControlError> {
        self.index.listings.iter().find(|listing| listing.id == id).ok_or_else(|| {
            match self.index.hidden.iter().find(|(hidden, _)| hidden == id) {
                Some((_, cause)) => unusable(id, cause),
                None => ControlError::NotFound { kind: "application", name: id.to_owned() },
            }
        })
    }

    /// Reads the current version of an entry. It can be installed without its description.
    pub(crate) async fn entry(&self, listing: &Listing) -> Result<(Entry, Details), ControlError> {
        let (compose, details) =
            tokio::join!(self.read(&listing.compose_path, ENTRY_BYTES), self.details(listing));
        let compose = compose?;
        let entry = bramble_threads::blocking(move || Entry::read(&compose)).await;
        let entry = entry.map_err(|error| unusable(&listing.id, &error.to_string()))?;
        Ok((entry, details.unwrap_or_default()))
    }

    /// Reads the description of an entry.
    pub(crate) async fn details(&self, listing: &Listing) -> Result<Details, ControlError> {
        if listing.meta_path.is_empty() {
            return Ok(Details::default());
        }
        let bytes = self.read(&listing.meta_path, ENTRY_BYTES).await?;
        read_details(&bytes).map_err(|error| unusable(&listing.id, &error.to_string()))
    }

    /// The descriptions that could be read in time. The index has none, so each takes a request.
    pub(crate) async fn descriptions(&self) -> MutexGuard<'_, Descriptions> {
        let deadline = Instant::now() + DESCRIPTIONS_TIMEOUT;
        let mut known = self.descriptions.lock().await;
        let mut missing = Vec::from_iter(&self.index.listings);
        missing.retain(|listing| !known.contains_key(&listing.id));
        let mut downloads = FuturesUnordered::new();
        while Instant::now() < deadline {
            // The other half is left to icons and installations.
            while downloads.len() < DOWNLOADS / 2
                && let Some(listing) = missing.pop()
            {
                downloads.push(async move { (listing, self.details(listing).await) }.boxed());
            }
            let Ok(Some((listing, details))) = timeout_at(deadline, downloads.next()).await else {
                break;
            };
            let description = details.ok().map(|details| searchable(&details.description));
            known.insert(listing.id.clone(), description);
        }
        known
    }

    /// Downloads a file of at most `limit` bytes.
    pub(crate) async fn read(&self, path: &str, limit: usize) -> Result<Bytes, ControlError> {
        let url = format!("{}/{path}", self.directory);
        let download = async {
            let _permit = self.downloads.acquire().await;
            let mut first = self.download(url.clone(), limit).boxed();
            let Some(fallback) = &self.fallback else { return first.await };
            let second = self.download(format!("{fallback}/{path}"), limit).boxed();
            match timeout(FALLBACK_DELAY, &mut first).await {
                Ok(Ok(bytes)) => Ok(bytes),
                Ok(Err(reason)) => second.await.map_err(|other| format!("{reason}; {other}")),
                Err(_) => select_ok([first, second]).await.map(|(bytes, _)| bytes),
            }
        };
        let late = |_| Err(format!("failed to download {url} within {} s", TIMEOUT.as_secs()));
        timeout(TIMEOUT, download).await.unwrap_or_else(late).map_err(bad_gateway)
    }

    async fn download(&self, url: String, limit: usize) -> Result<Bytes, String> {
        let response = self.client.download(&url, Redirects::SameOrigin).await;
        let (_, response) = response.map_err(|error| chain(&error))?;
        match Limited::new(response.into_body(), limit).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(format!("{url} is larger than {} KiB", limit >> 10))
            }
            Err(error) => Err(format!("failed to download {url}: {error}")),
        }
    }
}

/// The error for an entry that cannot be used in this cluster.
pub(crate) fn unusable(id: &str, cause: &str) -> ControlError {
    let message = format!("cannot use the store's entry {id}: {cause}");
    ControlError::Refused { status: StatusCode::UNPROCESSABLE_ENTITY, message }
}

fn bad_gateway(message: String) -> ControlError {
    ControlError::Refused { status: StatusCode::BAD_GATEWAY, message }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
    };

    use super::*;

    /// Serves an empty index below `/good`, and redirects the other paths to another origin.
    fn serve(listener: &TcpListener) {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let response = match head.starts_with("GET /good/") {
                true => "200 OK\r\nConnection: close\r\n\r\n{\"version\": 2, \"apps\": []}",
                false => "302 Found\r\nConnection: close\r\nLocation: http://127.0.0.1:1/\r\n\r\n",
            };
            write!(stream, "HTTP/1.1 {response}").unwrap();
        }
    }

    #[tokio::test]
    async fn the_second_origin_replaces_one_that_redirects_or_hangs() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || serve(&listener));
        let redirecting = format!("{origin}/moved/index.json");
        let hanging = format!("http://{}/index.json", silent.local_addr().unwrap());
        assert!(Store::load(Connector::default(), &redirecting, None).await.is_err());
        for url in [redirecting, hanging] {
            let store =
                Store::load(Connector::default(), &url, Some(format!("{origin}/good"))).await;
            assert!(store.unwrap().index.listings.is_empty(), "{url}");
        }
    }
}

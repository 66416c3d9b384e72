//! Lists the tags of a repository.
//!
//! Some repositories have 200,000, which take minutes. The progress through a long list is
//! therefore kept, and the next request continues there.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::ImageName;
use hyper::Method;
use serde::Deserialize;

use super::{Access, Call, Credentials, Registries, RegistryError, Session};

/// Enough for 500,000 tags at 50 to a page.
const PAGES: usize = 10_000;
/// A shorter list is always read from its start.
const LONG_LIST_PAGES: usize = 20;
/// Some registries ignore the page size.
const PAGE_BYTES: usize = 4 << 20;
const FIRST_QUERY: &str = "n=1000";
/// Maximum tags for a pull of a whole repository.
const ALL_TAGS: usize = 10_000;
const TAG_BYTES: usize = 128;
/// How long after its first page a listing is continued or reused.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// The listings that took more than one request, by image name.
#[derive(Default)]
pub(super) struct Listings(Mutex<BTreeMap<String, Entry>>);

struct Entry {
    started: Instant,
    listing: Arc<tokio::sync::Mutex<Option<Listing>>>,
}

#[derive(Clone)]
struct Listing {
    tags: Vec<String>,
    pages: usize,
    /// The query for the next page; `None` at the end.
    next: Option<String>,
}

#[derive(Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Registries {
    /// Some of the tags of an image's repository. After each page, `select` reduces the tags so far,
    /// and may depend only on `name`. Mirrors are skipped: they may list only their cache.
    pub async fn tags(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        select: impl Fn(&[String]) -> Vec<String>,
    ) -> Result<Vec<String>, RegistryError> {
        let slot = self.0.listings.slot(name);
        let mut saved = slot.lock().await;
        let is_continued = saved.is_some();
        let mut listing = saved.clone().unwrap_or_else(Listing::new);
        let mut session = self.session(name, credentials, Access::Pull);
        while listing.next.is_some() {
            listing.read_page(&mut session).await?;
            listing.tags = select(&listing.tags);
            if listing.pages >= LONG_LIST_PAGES {
                *saved = Some(listing.clone());
            }
        }
        // A list that one request can read is read again, so that a new tag shows at once.
        if !is_continued {
            *saved = None;
        }
        Ok(listing.tags)
    }
}

impl Session {
    /// All tags of the repository.
    pub async fn tags(&mut self) -> Result<Vec<String>, RegistryError> {
        let mut listing = Listing::new();
        while listing.next.is_some() {
            listing.read_page(self).await?;
            if listing.tags.len() > ALL_TAGS {
                return Err(self.protocol_error(format!("lists more than {ALL_TAGS} tags")));
            }
        }
        Ok(listing.tags)
    }
}

impl Listings {
    fn slot(&self, name: &ImageName) -> Arc<tokio::sync::Mutex<Option<Listing>>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, entry| {
            let has_progress = || entry.listing.try_lock().is_ok_and(|listing| listing.is_some());
            Arc::strong_count(&entry.listing) > 1
                || (entry.started.elapsed() < LIFETIME && has_progress())
        });
        let new = || Entry { started: Instant::now(), listing: Arc::default() };
        Arc::clone(&entries.entry(name.full()).or_insert_with(new).listing)
    }
}

impl Listing {
    fn new() -> Self {
        Self { tags: Vec::new(), pages: 0, next: Some(FIRST_QUERY.to_owned()) }
    }

    async fn read_page(&mut self, session: &mut Session) -> Result<(), RegistryError> {
        let query = self.next.take().unwrap_or_default();
        let server = Arc::clone(&session.server);
        let _permit = server.lookups.acquire().await;
        let call = Call::new(Method::GET, format!("tags/list?{query}"));
        let response = session.read(call, PAGE_BYTES).await?;
        let page: Page = serde_json::from_slice(&response.bytes)
            .map_err(|_| session.protocol_error("returned an invalid tag list"))?;
        let tags = page.tags.unwrap_or_default();
        // An empty page could otherwise link onwards forever.
        let link = response.link.filter(|_| !tags.is_empty());
        self.next = link.as_deref().and_then(next_query).map(str::to_owned);
        self.pages += 1;
        if self.next.as_ref().is_some_and(|next| *next == query || self.pages >= PAGES) {
            return Err(session.protocol_error("returned too many tags"));
        }
        self.tags.extend(tags.into_iter().filter(|tag| tag.len() <= TAG_BYTES));
        Ok(())
    }
}

/// Only the link's query is used, so a registry cannot send the client to another server.
fn next_query(links: &str) -> Option<&str> {
    let mut links = links.split('<').filter_map(|link| link.split_once('>'));
    let (target, _) = links.find(|(_, relation)| relation.contains("next"))?;
    Some(target.split_once('?')?.1)
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
    };

    use super::*;

    /// Serves two pages of tags, or one that links to itself.
    fn serve(listener: &TcpListener) {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (link, body) = match head.contains("/app/tags/list?last=b") {
                true => ("", r#"{"tags":["c"]}"#),
                false => {
                    ("Link: </v2/app/tags/list?last=b>; rel=\"next\"\r\n", r#"{"tags":["a","b"]}"#)
                }
            };
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n{link}\r\n{body}").unwrap();
        }
    }

    #[tokio::test]
    async fn pages_of_tags_are_followed_up_to_a_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || serve(&listener));
        let list = async |repository: &str| {
            let name = format!("{address}/{repository}").parse().unwrap();
            let select = |tags: &[String]| tags.iter().filter(|tag| *tag != "b").cloned().collect();
            Registries::default().tags(&name, None, select).await
        };
        assert_eq!(list("app").await.unwrap(), ["a", "c"]);
        assert!(list("endless").await.unwrap_err().to_string().contains("too many tags"));
    }
}

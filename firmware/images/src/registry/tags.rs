//! Lists the tags of a repository.

use bramble_cluster::ImageName;
use hyper::{Method, header::LINK};
use serde::Deserialize;

use super::{Access, Call, Credentials, Registries, RegistryError};

const PAGES: usize = 100;
/// Some registries ignore the page size.
const PAGE_BYTES: usize = 4 << 20;
const WANTED_TAGS: usize = 10_000;
const TAG_BYTES: usize = 128;

#[derive(Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Registries {
    /// The wanted tags of an image's repository. Mirrors are skipped: they may list only their cache.
    pub async fn tags(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, RegistryError> {
        let mut session = self.session(name, credentials, Access::Pull);
        let registry = session.registry().to_owned();
        let refuse = |reason: &str| RegistryError::ProtocolViolation {
            registry: registry.clone(),
            reason: reason.to_owned(),
        };
        let (mut query, mut tags) = ("n=1000".to_owned(), Vec::new());
        for _ in 0..PAGES {
            let response =
                session.send(Call::new(Method::GET, format!("tags/list?{query}"))).await?;
            let next = response.header(LINK).and_then(next_query).map(str::to_owned);
            let page: Page = serde_json::from_slice(&response.bytes(PAGE_BYTES).await?)
                .map_err(|_| refuse("returned an invalid tag list"))?;
            tags.extend(
                page.tags
                    .into_iter()
                    .flatten()
                    .filter(|tag| tag.len() <= TAG_BYTES && is_wanted(tag)),
            );
            match next {
                _ if tags.len() > WANTED_TAGS => break,
                Some(next) => query = next,
                None => return Ok(tags),
            }
        }
        Err(refuse("returned too many tags"))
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
            Registries::default().tags(&name, None, |tag| tag != "b").await
        };
        assert_eq!(list("app").await.unwrap(), ["a", "c"]);
        assert!(list("endless").await.unwrap_err().to_string().contains("too many tags"));
    }
}

//! Determines the outcome of a write interrupted by quorum loss by inspecting its object.

use std::time::Duration;

use anyhow::{Context, Error, Result};
use bramble_api_types::Version;
use hyper::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{ApiError, Client, Query, escape, is_not_found, write_body};

/// How long to wait for quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(60);
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Cluster resources with a `/create` endpoint.
const OBJECTS: [&str; 5] = ["/services/", "/secrets/", "/configs/", "/networks/", "/nodes/"];

/// The object state that shows that a change was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Evidence {
    /// The object exists.
    Exists,
    /// The object no longer exists.
    Deleted,
    /// The object's version is greater than this one.
    NewerThan(u64),
}

/// The path to inspect and the expected result; `None` if the outcome is not observable.
fn evidence_for(
    method: &Method,
    path: &str,
    query: &Query,
    body: &Value,
) -> Option<(String, Evidence)> {
    let objects = OBJECTS.iter().find(|objects| path.starts_with(**objects));
    if *method == Method::DELETE {
        return objects.map(|_| (path.to_owned(), Evidence::Deleted));
    }
    if let Some(objects) = path.strip_suffix("create").filter(|it| OBJECTS.contains(it)) {
        let name = body.get("Name")?.as_str()?;
        return Some((format!("{objects}{}", escape(name)), Evidence::Exists));
    }
    let object = path.strip_suffix("/update")?;
    let version = query.0.split(['?', '&']).find_map(|it| it.strip_prefix("version="))?;
    Some((object.to_owned(), Evidence::NewerThan(version.parse().ok()?)))
}

impl Client {
    /// Waits for quorum and retries the write once if it was not applied. Returns the original
    /// error if the outcome is not observable.
    pub(super) async fn resolve_uncertain(
        &self,
        original_error: Error,
        method: Method,
        path: &str,
        query: &Query,
        body: &Value,
    ) -> Result<Value> {
        let Some((object, evidence)) = evidence_for(&method, path, query, body) else {
            return Err(original_error);
        };
        eprintln!(
            "bramble: the managers did not respond; waiting to check whether the change was \
             applied"
        );
        let started = Instant::now();
        // Listing fails while there is no leader.
        while let Err(error) = self.get::<Value>("/nodes", &Query::new()).await {
            if started.elapsed() >= QUORUM_TIMEOUT {
                return Err(error.context(original_error));
            }
            sleep(POLL_INTERVAL).await;
        }
        let found = match self.get::<Value>(&object, &Query::new()).await {
            Ok(found) => Some(found),
            Err(error) if is_not_found(&error) => None,
            Err(error) => return Err(error.context(original_error)),
        };
        let is_applied = match (&evidence, &found) {
            (Evidence::Exists, Some(_)) | (Evidence::Deleted, None) => true,
            (Evidence::NewerThan(version), Some(found)) => {
                read::<Version>(&found["Version"]).is_ok_and(|current| current.index > *version)
            }
            _ => false,
        };
        if !is_applied {
            let request_body = write_body(&method, body)?;
            return self.call(method, path, query, request_body).await;
        }
        // The object has the same ID field as the lost response.
        Ok(found.filter(|_| evidence == Evidence::Exists).unwrap_or_default())
    }
}

/// Whether the change may have been applied despite the error.
pub(super) fn is_uncertain(error: &Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|refused| refused.is_uncertain)
}

/// Deserializes a response.
pub(crate) fn read<T: serde::de::DeserializeOwned>(response: &Value) -> Result<T> {
    // Parse from bytes, like all other responses: a second deserializer for each type would enlarge
    // the binary.
    serde_json::from_slice(response.to_string().as_bytes())
        .context("invalid response from the node")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::net::UnixListener;

    use super::*;
    use crate::api::mock::answer;

    #[test]
    fn the_object_of_a_change_shows_whether_it_was_made() {
        let (nothing, update) = (Query::new(), Query::new().with("version", "7"));
        let (post, delete) = (Method::POST, Method::DELETE);
        let web = json!({"Name": "web"});
        let found = |path: &str, evidence| Some((path.to_owned(), evidence));
        assert_eq!(
            evidence_for(&post, "/services/create", &nothing, &web),
            found("/services/web", Evidence::Exists)
        );
        assert_eq!(
            evidence_for(&post, "/services/web/update", &update, &web),
            found("/services/web", Evidence::NewerThan(7))
        );
        assert_eq!(
            evidence_for(&delete, "/nodes/a", &nothing, &Value::Null),
            found("/nodes/a", Evidence::Deleted)
        );
        // A one-time response cannot be recovered.
        assert_eq!(evidence_for(&post, "/bramble/accesses", &nothing, &web), None);
        assert_eq!(evidence_for(&delete, "/images/a", &nothing, &Value::Null), None);
    }

    #[tokio::test]
    async fn a_write_with_a_lost_response_is_applied_once() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let socket = directory.path().join("socket");
        let original_error =
            ("503 Unavailable\r\nBramble-Uncertain: true", "{\"message\":\"no leader\"}");
        let missing = ("404 Not Found", "{\"message\":\"not found\"}");
        for (is_applied, last) in [(true, ("200 OK", "{\"ID\":\"s\"}")), (false, missing)] {
            let listener = UnixListener::bind(&socket)?;
            let mut script =
                vec![original_error, ("503 Unavailable", "{}"), ("200 OK", "[]"), last];
            if !is_applied {
                script.push(("201 Created", "{\"ID\":\"s\"}"));
            }
            let client = Client::new(socket.to_str())?;
            let (query, web) = (Query::new(), json!({"Name": "web"}));
            let request = client.post::<Value>("/services/create", &query, &web);
            let (requests, created) = tokio::join!(answer(listener, &script), request);
            assert_eq!(created?["ID"], "s");
            let creations = requests.iter().filter(|it| *it == "POST /services/create").count();
            assert_eq!(creations, if is_applied { 1 } else { 2 }, "{requests:?}");
            std::fs::remove_file(&socket)?;
        }
        Ok(())
    }
}

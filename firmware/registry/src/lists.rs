//! Lists the repositories, tags and referrers of all nodes.

use std::collections::BTreeSet;

use axum::{
    Json,
    http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::Parameters;
use bramble_control::{
    Control,
    peer::{Call, JSON_BYTES},
};
use bramble_images::{ContentDigest, Referrer};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    error::{Code, ErrorResponse},
    peers::{self, from_all},
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Names the filters that were applied to a list.
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");

#[derive(Debug, Default, Serialize, Deserialize)]
struct Tags {
    name: String,
    tags: BTreeSet<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Catalog {
    repositories: BTreeSet<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Referrers {
    schema_version: u32,
    media_type: String,
    manifests: Vec<Referrer>,
}

struct OtherLists<T> {
    lists: Vec<T>,
    /// The headers that name the nodes without a list.
    warnings: HeaderMap,
}

/// `GET …/tags/list`
pub(super) async fn tags(
    control: &Control,
    repository: &str,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let mut all = control.images.tags(repository);
    let OtherLists { lists, warnings } = others::<Tags>(control, parts).await;
    for Tags { tags, .. } in lists {
        all.extend(tags);
    }
    let (tags, next) = page(all, parts)?;
    let next = next.map(|last| format!("/v2/{repository}/tags/list?{last}"));
    Ok((warnings, link(next), Json(Tags { name: repository.to_owned(), tags })).into_response())
}

/// `GET /v2/_catalog`
pub(super) async fn catalog(control: &Control, parts: &Parts) -> Result<Response, ErrorResponse> {
    let mut all = control.images.repositories();
    let OtherLists { lists, warnings } = others::<Catalog>(control, parts).await;
    for Catalog { repositories } in lists {
        all.extend(repositories);
    }
    let (repositories, next) = page(all, parts)?;
    let next = next.map(|last| format!("/v2/_catalog?{last}"));
    Ok((warnings, link(next), Json(Catalog { repositories })).into_response())
}

/// `GET …/referrers/<digest>`
pub(super) async fn referrers(
    control: &Control,
    repository: &str,
    subject: &str,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let digest = subject.parse::<ContentDigest>();
    digest.map_err(|error| ErrorResponse::new(Code::DigestInvalid, error))?;
    let mut manifests = control.images.referrers(repository, subject).await;
    let OtherLists { lists, warnings } = others::<Referrers>(control, parts).await;
    for referrers in lists {
        manifests.extend(referrers.manifests);
    }
    manifests.sort_by(|one, other| one.digest.cmp(&other.digest));
    manifests.dedup_by(|one, other| one.digest == other.digest);
    let parameters = Parameters::of(&parts.uri);
    let requested = parameters.non_empty("artifactType");
    if let Some(requested) = requested {
        manifests.retain(|it| it.artifact_type.as_deref() == Some(requested));
    }
    let list = Referrers { schema_version: 2, media_type: INDEX.to_owned(), manifests };
    let mut response = (warnings, [(header::CONTENT_TYPE, INDEX)], Json(list)).into_response();
    if requested.is_some() {
        response.headers_mut().insert(FILTERS, HeaderValue::from_static("artifactType"));
    }
    Ok(response)
}

/// The same list from each other node.
async fn others<T: DeserializeOwned>(control: &Control, parts: &Parts) -> OtherLists<T> {
    let mut lists = Vec::new();
    // Pages are cut from the merged list, so the query is not forwarded.
    let call = Call { path: parts.uri.path().to_owned(), ..Call::from_parts(parts) };
    let responses = from_all(control, &call).await;
    let warnings = peers::warnings(control, &call, &responses);
    for (_, response) in responses {
        let response = axum::body::to_bytes(response.into_body(), 2 * JSON_BYTES).await;
        lists.extend(response.ok().and_then(|response| serde_json::from_slice(&response).ok()));
    }
    OtherLists { lists, warnings }
}

/// The page that `n` and `last` select, and the query for the next page.
fn page(
    all: BTreeSet<String>,
    parts: &Parts,
) -> Result<(BTreeSet<String>, Option<String>), ErrorResponse> {
    let parameters = Parameters::of(&parts.uri);
    let last = parameters.text("last");
    let rest = all.into_iter().filter(|it| it.as_str() > last);
    let Some(count) = parameters.get("n") else { return Ok((rest.collect(), None)) };
    let count: usize = count.parse().map_err(|_| {
        ErrorResponse::new(
            Code::NameInvalid,
            format!("invalid n={count}: expected a number of entries"),
        )
    })?;
    let mut rest = rest.peekable();
    let page: BTreeSet<String> = rest.by_ref().take(count).collect();
    let next = page.last().filter(|_| rest.peek().is_some()).map(|last| {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("n", &count.to_string()).append_pair("last", last).finish()
    });
    Ok((page, next))
}

/// The header that links to the next page.
fn link(next: Option<String>) -> Option<[(HeaderName, String); 1]> {
    next.map(|next| [(header::LINK, format!("<{next}>; rel=\"next\""))])
}

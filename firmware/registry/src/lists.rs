//! What there is: repositories, tags, and manifests that say something of another one. Of all boards.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    http::{HeaderName, HeaderValue, header, request::Parts},
    response::{IntoResponse, Response},
};
use bramble_api::parameters::{Parameters, parameter};
use bramble_control::{Control, peer::JSON_BYTES};
use bramble_images::{ContentDigest, Referrer};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    elsewhere::from_all,
    refusal::{Code, Refusal},
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Names the filters that a list was narrowed by.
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

/// `GET …/tags/list`
pub(super) async fn tags(
    control: &Arc<Control>,
    repository: &str,
    parts: &Parts,
) -> Result<Response, Refusal> {
    let mut all = control.images.tags(repository);
    for Tags { tags, .. } in others::<Tags>(control, parts).await {
        all.extend(tags);
    }
    let (tags, next) = page(all, parts)?;
    let next = next.map(|last| format!("/v2/{repository}/tags/list?{last}"));
    Ok(linked(Json(Tags { name: repository.to_owned(), tags }).into_response(), next))
}

/// `GET /v2/_catalog`
pub(super) async fn catalog(control: &Arc<Control>, parts: &Parts) -> Result<Response, Refusal> {
    let mut all = control.images.repositories();
    for Catalog { repositories } in others::<Catalog>(control, parts).await {
        all.extend(repositories);
    }
    let (repositories, next) = page(all, parts)?;
    let next = next.map(|last| format!("/v2/_catalog?{last}"));
    Ok(linked(Json(Catalog { repositories }).into_response(), next))
}

/// `GET …/referrers/<digest>`
pub(super) async fn referrers(
    control: &Arc<Control>,
    repository: &str,
    subject: &str,
    parts: &Parts,
) -> Result<Response, Refusal> {
    let digest = subject.parse::<ContentDigest>();
    digest.map_err(|error| Refusal::new(Code::DigestInvalid, error))?;
    let mut manifests = control.images.referrers(repository, subject).await;
    for referrers in others::<Referrers>(control, parts).await {
        manifests.extend(referrers.manifests);
    }
    manifests.sort_by(|one, other| one.digest.cmp(&other.digest));
    manifests.dedup_by(|one, other| one.digest == other.digest);
    let parameters = Parameters::try_from_uri(&parts.uri).unwrap_or_default();
    let wanted = parameter(&parameters, "artifactType").filter(|wanted| !wanted.is_empty());
    if let Some(wanted) = wanted {
        manifests.retain(|it| it.artifact_type.as_deref() == Some(wanted));
    }
    let list = Referrers { schema_version: 2, media_type: INDEX.to_owned(), manifests };
    let mut response = ([(header::CONTENT_TYPE, INDEX)], Json(list)).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(INDEX));
    if wanted.is_some() {
        response.headers_mut().insert(FILTERS, HeaderValue::from_static("artifactType"));
    }
    Ok(response)
}

/// The same list of the other boards.
async fn others<T: DeserializeOwned>(control: &Control, parts: &Parts) -> Vec<T> {
    let mut lists = Vec::new();
    let mut whole = parts.clone();
    // All of each: what is a page of one is none of all.
    if let Ok(path) = parts.uri.path().parse() {
        whole.uri = path;
    }
    for (_, answer) in from_all(control, &whole).await {
        let answer = axum::body::to_bytes(answer.into_body(), 2 * JSON_BYTES).await;
        lists.extend(answer.ok().and_then(|answer| serde_json::from_slice(&answer).ok()));
    }
    lists
}

/// The part of a list that is asked for by `n` and `last`, and the query for the next.
fn page(
    all: BTreeSet<String>,
    parts: &Parts,
) -> Result<(BTreeSet<String>, Option<String>), Refusal> {
    let parameters = Parameters::try_from_uri(&parts.uri).unwrap_or_default();
    let last = parameter(&parameters, "last").unwrap_or_default();
    let rest = all.into_iter().filter(|it| it.as_str() > last);
    let Some(count) = parameter(&parameters, "n") else { return Ok((rest.collect(), None)) };
    let count: usize = count.parse().map_err(|_| {
        Refusal::new(Code::NameInvalid, format!("invalid n={count}: expected a number of entries"))
    })?;
    let mut rest = rest.peekable();
    let page: BTreeSet<String> = rest.by_ref().take(count).collect();
    let next = page.last().filter(|_| rest.peek().is_some()).map(|last| {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("n", &count.to_string()).append_pair("last", last).finish()
    });
    Ok((page, next))
}

fn linked(mut response: Response, next: Option<String>) -> Response {
    let link = next.and_then(|next| format!("<{next}>; rel=\"next\"").parse().ok());
    if let Some(link) = link {
        response.headers_mut().insert(header::LINK, link);
    }
    response
}

//! The cluster registry: `/v2` of the OCI distribution specification 1.1.
//!
//! Every node serves the whole cluster's images. An image pushed to one node can be pulled from any,
//! and tags and deletions apply to all nodes. A pushed image is an ordinary image, listed as
//! `localhost:5000/…`. Images from other registries can be pulled by their own names, and on the
//! mirror port a node also fetches images that no node has.
//!
//! [`routes`] become part of the API's router, so they pass its authorization and are served between
//! nodes. [`RegistryServer`] serves only those routes on the registry's ports.

#![forbid(unsafe_code)]

mod blobs;
mod elsewhere;
mod lists;
mod manifests;
mod mirroring;
mod receiving;
mod refusal;
mod server;
mod target;
mod uploads;

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    http::{HeaderName, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{delete, get, patch, post, put},
};
use bramble_api::{Answerer, Routes, parameters::Parameters};
use bramble_control::Control;
use bramble_images::ContentDigest;

pub use self::server::{IsTrusted, RegistryServer};
use crate::{
    refusal::{Code, Refusal},
    target::Target,
};

/// Names what an answer holds.
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// Says when a tag was given, in milliseconds: of several boards the last counts.
const NAMED_AT: HeaderName = HeaderName::from_static("bramble-named-at");

/// The registry's routes, for [`bramble_api::router`].
pub fn routes() -> Routes {
    let path = "/v2/{*path}";
    let uploads = Arc::<uploads::Uploads>::default();
    let answer = move |state, path, request| answer(state, path, Arc::clone(&uploads), request);
    Routes::answered_by(Answerer::ThisBoard)
        .read("/v2/", get(greet))
        .read("/v2", get(greet))
        .read(path, get(answer.clone()))
        .change(path, post(answer.clone()))
        .change(path, put(answer.clone()))
        .change(path, patch(answer.clone()))
        .change(path, delete(answer))
}

/// Says that this is a registry.
async fn greet() -> impl IntoResponse {
    let version = HeaderName::from_static("docker-distribution-api-version");
    ([(version, "registry/2.0"), (header::CONTENT_TYPE, "application/json")], "{}")
}

async fn answer(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    uploads: Arc<uploads::Uploads>,
    request: Request,
) -> Result<Response, Refusal> {
    let (parts, body) = request.into_parts();
    let parameters = Parameters::try_from_uri(&parts.uri).unwrap_or_default();
    let method = parts.method.clone();
    let is_read = method == Method::GET || method == Method::HEAD;
    match (Target::parse(&path)?, &method) {
        (Target::Catalog, _) if is_read => lists::catalog(&control, &parts).await,
        (Target::Tags { repository }, _) if is_read => {
            lists::tags(&control, repository, &parts).await
        }
        (Target::Referrers { repository, subject }, _) if is_read => {
            lists::referrers(&control, repository, subject, &parts).await
        }
        (Target::Manifest { repository, reference }, _) if is_read => {
            let here = manifests::give(&control, repository, reference, &parts).await;
            mirroring::manifest(&control, repository, reference, &parts, here).await
        }
        (Target::Manifest { repository, reference }, &Method::PUT) => {
            manifests::take(&control, repository, reference, &parts, body).await
        }
        (Target::Manifest { repository, reference }, &Method::DELETE) => {
            manifests::take_out(&control, repository, reference, &parts).await
        }
        (Target::Blob { repository, digest }, _) => {
            blob(&control, repository, digest, &parts).await
        }
        (Target::Uploads { repository }, &Method::POST) => {
            receiving::begin(&control, &uploads, repository, &parameters, body).await
        }
        (Target::Upload { repository, id }, _) => {
            let (place, headers) = ((repository, id), &parts.headers);
            receiving::go_on(&control, &uploads, place, &method, &parameters, headers, body).await
        }
        _ => {
            Err(Refusal::new(Code::Unsupported, format!("{method} is not allowed for /v2/{path}")))
        }
    }
}

/// A blob is given from wherever it is, and deleted on all boards.
async fn blob(
    control: &Arc<Control>,
    repository: &str,
    digest: &str,
    parts: &Parts,
) -> Result<Response, Refusal> {
    let digest: ContentDigest =
        digest.parse().map_err(|error| Refusal::new(Code::DigestInvalid, error))?;
    match parts.method {
        Method::GET | Method::HEAD => match blobs::give(control, &digest, &parts.headers).await {
            Err(refusal) if refusal.code == Code::BlobUnknown => {
                match elsewhere::from_another(control, parts).await {
                    Some(answer) => Ok(answer),
                    None => mirroring::blob(control, repository, &digest, parts)
                        .await
                        .unwrap_or(Err(refusal)),
                }
            }
            answer => answer,
        },
        Method::DELETE => {
            let mut was_there = control.images.forget_blob(&digest).await?;
            let others = elsewhere::from_all(control, parts).await;
            was_there |= others.iter().any(|(_, answer)| answer.status().is_success());
            let unknown = || Refusal::new(Code::BlobUnknown, format!("{digest} not found"));
            if was_there { Ok(StatusCode::ACCEPTED.into_response()) } else { Err(unknown()) }
        }
        _ => Err(Refusal::new(Code::Unsupported, "blobs support only GET and DELETE")),
    }
}

#[cfg(test)]
mod random_requests;
#[cfg(test)]
mod tests;

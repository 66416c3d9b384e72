//! `/v2`: the cluster's own registry, by the OCI distribution specification 1.1.
//!
//! Every board answers for all: what was pushed to one can be pulled from each, tags are the cluster's,
//! and what is deleted is deleted everywhere. An image that is pushed is an image like any other: it is
//! listed as `localhost:5000/…` on every board, and services run it by the name of whichever board.
//! Images from elsewhere can be pulled here by their own names: so a board is a mirror, too. At one of its
//! ports it also fetches what no board has.

mod blobs;
mod elsewhere;
mod lists;
mod manifests;
pub(crate) mod mirroring;
mod receiving;
mod refusal;
pub(crate) mod server;
mod target;
pub(crate) mod uploads;

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    http::{HeaderName, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{delete, get, patch, post, put},
};
use bramble_control::Control;
use bramble_images::ContentDigest;

use self::{
    refusal::{Code, Refusal},
    target::Target,
};
use crate::{
    parameters::Parameters,
    routes::{Answerer, Routes},
};

/// Names what an answer holds.
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// Says when a tag was given, in milliseconds: of several boards the last counts.
const NAMED_AT: HeaderName = HeaderName::from_static("bramble-named-at");

pub(crate) fn routes() -> Routes {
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

//! The cluster registry: `/v2` of the OCI distribution specification 1.1.
//!
//! Every node serves the whole cluster's images. An image pushed to one node can be pulled from any,
//! and tags and deletions apply to all nodes. A pushed image is an ordinary image, listed as
//! `localhost:5000/…`. Images from other registries can be pulled by their own names, and on the
//! mirror port a node also fetches images that no node has.
//!
//! [`routes`] become part of the API's router, so they pass its authorization and are served between
//! nodes. [`RegistryServer`] serves only those routes on the registry's ports. [`serve_buildkit`] is a
//! smaller registry, which only the node's BuildKit container reaches.

#![forbid(unsafe_code)]

mod blobs;
mod builds;
mod error;
mod lists;
mod manifests;
mod mirroring;
mod peers;
mod server;
mod target;
mod upload_handlers;
mod uploads;

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    http::{HeaderName, Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::{delete, get, patch, post, put},
};
use bramble_api::{Parameters, Routes, Target as RouteTarget};
use bramble_control::{
    Control,
    peer::{Call, READ_ONLY},
};
use bramble_images::ContentDigest;

pub use self::{
    builds::serve_buildkit,
    server::{IsTrusted, RegistryServer},
};
use crate::{
    error::{Code, ErrorResponse},
    target::Target,
    uploads::Uploads,
};

/// The digest of a response's content.
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// When a tag was set, in milliseconds. The latest among all nodes wins.
const NAMED_AT: HeaderName = HeaderName::from_static("bramble-named-at");

/// The registry's routes, for [`bramble_api::router`].
pub fn routes() -> Routes {
    let path = "/v2/{*path}";
    let uploads = Uploads::default();
    let serve = move |state, path, request| serve(state, path, uploads.clone(), request);
    Routes::on(RouteTarget::Local)
        .read("/v2/", get(check_version))
        .read("/v2", get(check_version))
        .read(path, get(serve.clone()))
        .change(path, post(serve.clone()))
        .change(path, put(serve.clone()))
        .change(path, patch(serve.clone()))
        .change(path, delete(serve))
}

/// `GET /v2/`: the API version check.
async fn check_version() -> impl IntoResponse {
    let version = HeaderName::from_static("docker-distribution-api-version");
    ([(version, "registry/2.0"), (header::CONTENT_TYPE, "application/json")], "{}")
}

async fn serve(
    State(control): State<Arc<Control>>,
    Path(path): Path<String>,
    uploads: Uploads,
    request: Request,
) -> Result<Response, ErrorResponse> {
    let (parts, body) = request.into_parts();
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
            let local = manifests::get(&control, repository, reference, &parts).await;
            mirroring::manifest(&control, repository, reference, &parts, local).await
        }
        (Target::Manifest { repository, reference }, &Method::PUT) => {
            manifests::put(&control, repository, reference, &parts, body).await
        }
        (Target::Manifest { repository, reference }, &Method::DELETE) => {
            manifests::delete(&control, repository, reference, &parts).await
        }
        (Target::Blob { repository, digest }, _) => {
            blob(&control, repository, digest, &parts).await
        }
        (Target::Uploads { repository }, &Method::POST) => {
            upload_handlers::begin(
                &control,
                &uploads,
                repository,
                &Parameters::of(&parts.uri),
                body,
            )
            .await
        }
        (Target::Upload { repository, id }, _) => {
            upload_handlers::resume(&control, &uploads, repository, id, &parts, body).await
        }
        _ => Err(ErrorResponse::new(
            Code::Unsupported,
            format!("{method} is not allowed for /v2/{path}"),
        )),
    }
}

/// A blob is served from any node that has it, and deleted on all nodes.
async fn blob(
    control: &Control,
    repository: &str,
    digest: &str,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let digest: ContentDigest =
        digest.parse().map_err(|error| ErrorResponse::new(Code::DigestInvalid, error))?;
    if parts.headers.contains_key(READ_ONLY) {
        blobs::refuse_stack_files(control, &digest, parts).await?;
    }
    match parts.method {
        Method::GET | Method::HEAD => match blobs::get(control, &digest, &parts.headers).await {
            Err(error) if error.code == Code::BlobUnknown => {
                match peers::from_any(control, &Call::from_parts(parts)).await {
                    Some(response) => Ok(response),
                    None => mirroring::blob(control, repository, &digest, parts)
                        .await
                        .unwrap_or(Err(error)),
                }
            }
            response => response,
        },
        Method::DELETE => {
            let mut existed = control.images.delete_blob(&digest).await?;
            let others = peers::from_all(control, &Call::from_parts(parts)).await;
            existed |= others.iter().any(|(_, response)| response.status().is_success());
            let unknown = || ErrorResponse::new(Code::BlobUnknown, format!("{digest} not found"));
            if existed { Ok(StatusCode::ACCEPTED.into_response()) } else { Err(unknown()) }
        }
        _ => Err(ErrorResponse::new(Code::Unsupported, "blobs support only GET and DELETE")),
    }
}

#[cfg(test)]
mod random_requests;
#[cfg(test)]
mod tests;

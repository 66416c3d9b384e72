//! The registry inside BuildKit's container: a mirror for base images, and the destination of builds.

use std::{io, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::{Path, Request, State},
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::any,
};
use bramble_api::{Client, Connections, Parameters, accept};
use bramble_cluster::{ImageName, chain};
use bramble_control::{
    Control,
    buildkit::{self, Instance, Output, sources},
};
use bramble_images::ContentDigest;
use tokio::net::TcpListener;

use crate::{
    CONTENT_DIGEST, blobs,
    error::{Code, ErrorResponse},
    manifests, mirroring,
    target::Target,
    upload_handlers,
    uploads::Uploads,
};

/// What the requests of one BuildKit container share.
#[derive(Clone)]
struct BuildRegistry {
    control: Arc<Control>,
    mirror_name: String,
    uploads: Uploads,
}

/// Serves each BuildKit container for as long as it runs.
pub async fn serve_buildkit(control: Arc<Control>) -> ! {
    let mut instances = control.buildkit.instances();
    loop {
        let instance = instances.borrow_and_update().clone();
        if let Some(instance) = instance {
            tokio::select! {
                Err(error) = serve(&control, &instance) => {
                    tracing::warn!(%error, "failed to serve images to BuildKit");
                }
                _ = instances.changed() => continue,
            }
        }
        // The sender is part of `control`, so the channel stays open.
        let _ = instances.changed().await;
    }
}

async fn serve(control: &Arc<Control>, instance: &Instance) -> io::Result<!> {
    instance.listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(instance.listener.try_clone()?)?;
    let registry = BuildRegistry {
        control: Arc::clone(control),
        mirror_name: instance.mirror_name.clone(),
        uploads: Uploads::default(),
    };
    let router = Router::new().route("/v2/{*path}", any(respond)).with_state(registry);
    let connections = Connections::default();
    loop {
        let (stream, address) = accept(&listener).await;
        stream.set_nodelay(true)?;
        bramble_threads::spawn(connections.serve(stream, Client::at(address.ip()), router.clone()));
    }
}

async fn respond(
    State(registry): State<BuildRegistry>,
    Path(path): Path<String>,
    request: Request,
) -> Result<Response, ErrorResponse> {
    let (parts, body) = request.into_parts();
    let (first, rest) = path.split_once('/').unwrap_or_default();
    if first == registry.mirror_name && [Method::GET, Method::HEAD].contains(&parts.method) {
        return mirror(&registry.control, Target::parse(rest)?, &parts).await;
    }
    let output = registry.control.buildkit.output(first).ok_or_else(unknown)?;
    receive(&registry, &output, Target::parse(&path)?, &parts, body).await
}

/// After an error, BuildKit asks the image's own registry.
async fn mirror(
    control: &Control,
    target: Target<'_>,
    parts: &Parts,
) -> Result<Response, ErrorResponse> {
    let parameters = Parameters::of(&parts.uri);
    let registry = parameters.get("ns").unwrap_or(mirroring::DOCKER_HUB);
    let parse = |name: String| name.parse::<ImageName>().map_err(|_| unknown());
    match target {
        Target::Manifest { repository, reference } => {
            let separator = if reference.contains(':') { '@' } else { ':' };
            let name = parse(format!("{registry}/{repository}{separator}{reference}"))?;
            let found = sources::manifest(control, &name).await.map_err(|error| {
                let message = chain(&error);
                tracing::info!(%name, message, "no base image for BuildKit");
                ErrorResponse::new(Code::Unknown, message)
            })?;
            found.map(manifests::respond).ok_or_else(unknown)
        }
        Target::Blob { repository, digest } => {
            let digest: ContentDigest = digest.parse().map_err(|_| unknown())?;
            let local = blobs::get(control, &digest, &parts.headers).await;
            let ContentDigest::Sha256(blob) = digest else { return local };
            if local.is_ok() || parts.method == Method::HEAD {
                return local;
            }
            let name = parse(format!("{registry}/{repository}"))?;
            let mirrored = sources::blob(control, &name, blob).await.ok_or_else(unknown)?;
            Ok(mirroring::respond(mirrored, &digest))
        }
        _ => Err(unknown()),
    }
}

/// Takes a build's push. Only the manifest that is pushed with a tag becomes an image.
async fn receive(
    registry: &BuildRegistry,
    output: &Output,
    target: Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let BuildRegistry { control, uploads, .. } = registry;
    match (target, &parts.method) {
        (Target::Blob { digest, .. }, &Method::HEAD) => {
            let digest: ContentDigest = digest.parse().map_err(|_| unknown())?;
            control.images.retain_blob(&digest);
            blobs::get(control, &digest, &parts.headers).await
        }
        (Target::Uploads { repository }, &Method::POST) => {
            let parameters = Parameters::of(&parts.uri);
            upload_handlers::begin(control, uploads, repository, &parameters, body).await
        }
        (Target::Upload { repository, id }, _) => {
            upload_handlers::resume(control, uploads, repository, id, parts, body).await
        }
        (Target::Manifest { reference, .. }, &Method::PUT) => {
            let bytes = manifests::read(body).await?;
            let digest = match reference.parse::<ContentDigest>() {
                Ok(digest) => {
                    let upload = control.images.begin_upload().await?.append(bytes).await?;
                    control.images.finish_upload(upload, digest.clone()).await?;
                    digest
                }
                Err(_) => buildkit::store_image(control, output, bytes.to_vec()).await?.into(),
            };
            let headers =
                [(CONTENT_DIGEST, digest.to_string()), (header::LOCATION, parts.uri.to_string())];
            Ok((StatusCode::CREATED, headers).into_response())
        }
        _ => Err(unknown()),
    }
}

fn unknown() -> ErrorResponse {
    ErrorResponse::new(Code::ManifestUnknown, "not found")
}

//! Translates `Control/Solve`, the call that runs a build.
//!
//! A client asks Docker Engine to keep the image with the exporter `moby`, which a standalone
//! BuildKit does not have. It becomes a push to the node's registry in BuildKit's container.

use std::{collections::BTreeSet, pin::pin};

use axum::{
    body::Body,
    http::{Request, Response, header},
};
use bramble_cluster::{ImageName, NetworkMap};
use bramble_control::{Control, ControlError, buildkit, transfers::async_reader};
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use tokio::io::AsyncRead;

use super::{
    grpc,
    protobuf::{Map, Message},
};

pub(super) const PATH: &str = "/moby.buildkit.v1.Control/Solve";

// The fields of `SolveRequest`. Clients repeat their first exporter in the two single ones.
const SINGLE_EXPORTER: u64 = 3;
const SINGLE_EXPORTER_ATTRIBUTES: u64 = 4;
const FRONTEND_ATTRIBUTES: u64 = 7;
const EXPORTERS: u64 = 13;
/// The field of `SolveResponse`.
const EXPORTER_RESPONSE: u64 = 1;

/// What buildx adds by default. It records the time, so every build would give a new image.
const DEFAULT_PROVENANCE: &str = "mode=min,inline-only=true";
/// The attributes that say where an image goes, as opposed to what it contains.
const DESTINATION_ATTRIBUTES: [&str; 7] =
    ["name", "name-canonical", "dangling-name-prefix", "push", "push-by-digest", "store", "unpack"];

#[derive(Debug, Clone, PartialEq, Eq)]
struct Exporter {
    kind: String,
    attributes: Map,
}

/// A request, with the fields that may change set apart.
#[derive(Debug)]
struct Solve {
    exporters: Vec<Exporter>,
    frontend_attributes: Map,
    rest: Message,
}

impl Solve {
    fn read(mut rest: Message) -> Result<Self, ControlError> {
        let kind = rest.take_text(SINGLE_EXPORTER)?;
        let single = Exporter { kind, attributes: rest.take_map(SINGLE_EXPORTER_ATTRIBUTES)? };
        let mut exporters = Vec::new();
        for encoded in rest.take(EXPORTERS) {
            let mut message = Message::decode(&encoded)?;
            exporters
                .push(Exporter { kind: message.take_text(1)?, attributes: message.take_map(2)? });
        }
        if exporters.is_empty() && !single.kind.is_empty() {
            exporters.push(single);
        }
        Ok(Self { exporters, frontend_attributes: rest.take_map(FRONTEND_ATTRIBUTES)?, rest })
    }

    fn write(mut self) -> Message {
        self.rest.push_map(FRONTEND_ATTRIBUTES, self.frontend_attributes);
        for exporter in self.exporters {
            let mut message = Message::default();
            message.push(1, exporter.kind);
            message.push_map(2, exporter.attributes);
            self.rest.push(EXPORTERS, message.encode());
        }
        self.rest
    }

    fn keeps_image(&self) -> bool {
        self.exporters.iter().any(|exporter| exporter.kind == "moby")
    }

    /// The names under which the cluster stores the image.
    fn names(&self, map: &NetworkMap) -> Result<BTreeSet<ImageName>, ControlError> {
        let mut names = BTreeSet::new();
        let kept = self.exporters.iter().filter(|exporter| exporter.kind == "moby");
        for exporter in kept.filter(|exporter| !exporter.has_flag("push-by-digest")) {
            for name in exporter.names() {
                let name: ImageName =
                    name.parse().map_err(|error| ControlError::invalid(&error))?;
                if name.digest().is_some() {
                    let message = "refusing to create a tag with a digest reference";
                    return Err(ControlError::BadRequest(message.to_owned()));
                }
                names.insert(map.own_image_name(&name).unwrap_or(name));
            }
        }
        Ok(names)
    }

    /// Replaces `moby` with a push to `reference`. A client finds its own exporters by their
    /// positions, so pushes to other registries go to the end.
    fn redirect(&mut self, reference: &str, map: &NetworkMap) {
        let mut pushes = Vec::new();
        for exporter in self.exporters.iter_mut().filter(|exporter| exporter.kind == "moby") {
            exporter.kind = "image".to_owned();
            let is_own =
                |name: &str| name.parse().is_ok_and(|name| map.own_image_name(&name).is_some());
            let external = Vec::from_iter(exporter.names().filter(|name| !is_own(name))).join(",");
            if exporter.has_flag("push") && !external.is_empty() {
                let mut push = exporter.clone();
                push.attributes.remove("unpack");
                push.attributes.insert("name".to_owned(), external);
                pushes.push(push);
            }
            exporter.attributes.retain(|key, _| !DESTINATION_ATTRIBUTES.contains(&key.as_str()));
            exporter.attributes.insert("name".to_owned(), reference.to_owned());
            exporter.attributes.insert("push".to_owned(), "true".to_owned());
        }
        self.exporters.extend(pushes);
        self.frontend_attributes
            .retain(|key, value| key != "attest:provenance" || value != DEFAULT_PROVENANCE);
    }
}

impl Exporter {
    fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.attributes.get("name").into_iter().flat_map(|names| names.split(','));
        names.filter(|name| !name.is_empty())
    }

    /// Reads a flag as BuildKit does, for which an empty value is true.
    fn has_flag(&self, key: &str) -> bool {
        let value = self.attributes.get(key).map(|value| value.to_lowercase());
        value.is_some_and(|value| ["", "1", "t", "true"].contains(&value.as_str()))
    }
}

/// Runs a build. It succeeds only if the image that the client asked for is in the store.
pub(super) async fn call(
    control: &Control,
    request: Request<Body>,
) -> Result<Response<Body>, ControlError> {
    let (mut parts, body) = request.into_parts();
    let mut solve = Solve::read(only_message(async_reader(body)).await?)?;
    let map = control.node.network_map();
    let names = solve.names(&map)?;
    let listed = Vec::from_iter(names.iter().map(ImageName::full)).join(",");
    let mode = solve.frontend_attributes.get("image-resolve-mode");
    let output = buildkit::expect_image(control, names, mode.is_some_and(|mode| mode == "pull"))?;
    let keeps_image = solve.keeps_image();
    if keeps_image {
        solve.redirect(&output.reference, &map);
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    let request = Request::from_parts(parts, grpc::frame(&solve.write()).into());
    let (parts, body) = grpc::call(control, request).await?.into_parts();
    let body = Limited::new(body, grpc::MESSAGE_BYTES as usize).collect().await;
    let body = body.map_err(|error| grpc::lost(&*error))?;
    let Some(trailers) = body.trailers().cloned() else {
        // The headers carry the error.
        return Ok(Response::from_parts(parts, Body::empty()));
    };
    let mut content = body.to_bytes();
    if keeps_image && trailers.get("grpc-status").is_some_and(|status| status == "0") {
        if !output.is_stored() {
            return Err(ControlError::Internal("the build produced no image".to_owned()));
        }
        let mut response = only_message(&content[..]).await?;
        let mut exported = response.take_map(EXPORTER_RESPONSE)?;
        exported.remove("image.name");
        // Clients would take it for the image's ID, which is the digest of its manifest.
        exported.remove("containerimage.config.digest");
        exported.extend((!listed.is_empty()).then(|| ("image.name".to_owned(), listed)));
        response.push_map(EXPORTER_RESPONSE, exported);
        content = grpc::frame(&response);
    }
    let frames = [Frame::data(content), Frame::trailers(trailers)].map(Ok::<_, !>);
    Ok(Response::from_parts(parts, Body::new(StreamBody::new(stream::iter(frames)))))
}

async fn only_message(body: impl AsyncRead) -> Result<Message, ControlError> {
    let missing = || ControlError::BadRequest("the call has no message".to_owned());
    let message = pin!(grpc::messages(body)).next().await.ok_or_else(missing)?;
    message.map_err(|error| ControlError::invalid(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exporter(kind: &str, attributes: &[(&str, &str)]) -> Exporter {
        let attributes = attributes.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        Exporter { kind: kind.to_owned(), attributes: attributes.collect() }
    }

    fn solve(exporters: Vec<Exporter>) -> Solve {
        Solve { exporters, frontend_attributes: Map::new(), rest: Message::default() }
    }

    #[test]
    fn a_push_goes_to_other_registries_and_keeps_the_positions_of_exporters() {
        let names = ("name", "ghcr.io/me/app:1,localhost:7500/app");
        let files = exporter("local", &[]);
        let kept = exporter("moby", &[names, ("push", ""), ("compression", "zstd")]);
        let mut request = solve(vec![kept, files.clone()]);
        let map = NetworkMap::default();
        let stored = Vec::from_iter(request.names(&map).unwrap().iter().map(ImageName::full));
        assert_eq!(stored, ["ghcr.io/me/app:1", "localhost:5000/app:latest"]);
        request.redirect("node/build", &map);
        let zstd = ("compression", "zstd");
        let expected = [
            exporter("image", &[("name", "node/build"), ("push", "true"), zstd]),
            files,
            exporter("image", &[("name", "ghcr.io/me/app:1"), ("push", ""), zstd]),
        ];
        assert_eq!(Solve::read(request.write()).unwrap().exporters, expected);
    }

    #[test]
    fn the_single_exporter_of_an_old_client_is_translated() {
        let mut message = Message::default();
        message.push(SINGLE_EXPORTER, "moby");
        message.push_map(SINGLE_EXPORTER_ATTRIBUTES, Map::from([("name".into(), "app".into())]));
        let request = Solve::read(message).unwrap();
        assert_eq!(request.exporters, [exporter("moby", &[("name", "app")])]);
        assert!(request.write().take(SINGLE_EXPORTER).is_empty());
    }

    #[test]
    fn an_invalid_name_is_refused_before_the_build() {
        for name in ["App", &format!("app@sha256:{}", "0".repeat(64))] {
            let request = solve(vec![exporter("moby", &[("name", name)])]);
            assert!(request.names(&NetworkMap::default()).is_err(), "{name}");
        }
    }
}

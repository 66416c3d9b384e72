//! `docker push`: to any registry, and to the cluster's own.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    http::{HeaderMap, Request, StatusCode},
    response::Response,
};
use bramble_cluster::{Digest, ImageName, NetworkMap, REGISTRY_PORT, chain};
use bramble_control::{Control, ControlError};
use bramble_images::{PublishError, Published, PushStep, TellPush};
use serde_json::{Value, json};

use super::{
    credentials,
    known::{KnownImage, find, known},
    removal::{Order, carry_out},
};
use crate::{
    forward,
    messages::{self, Messages},
    parameters::{Parameters, parameter},
};

/// Digits of a blob's digest that name it to a person.
const BLOB_DIGITS: usize = 12;
/// Between two words on how far a blob is.
const PAUSE: Duration = Duration::from_millis(100);

/// `POST /images/{name}/push?tag=`; without a tag all that the repository has here.
pub(super) async fn push(
    control: Arc<Control>,
    name: &str,
    parameters: &Parameters,
    headers: HeaderMap,
) -> Result<Response, ControlError> {
    let images = known(&control, parameters).await;
    let mut wanted = named(name)?;
    let own_tag = wanted.tag().filter(|tag| name.ends_with(&format!(":{tag}")));
    let tag = parameter(parameters, "tag").filter(|tag| !tag.is_empty()).or(own_tag);
    let tag = tag.map(str::to_owned);
    if let Some(tag) = &tag {
        wanted = named(&format!("{}:{tag}", wanted.repository()))?;
    }
    let (map, repository) = (control.node.network_map(), wanted.repository().to_owned());
    let names = match &tag {
        Some(_) => vec![wanted],
        None => {
            let prefix = format!("{repository}:");
            let tags = images.iter().flat_map(KnownImage::tags);
            let tags = tags.filter(|tag| tag.starts_with(&prefix));
            tags.filter_map(|tag| tag.parse().ok()).collect()
        }
    };
    let mut pushed: Vec<(KnownImage, ImageName, Option<ImageName>)> = Vec::new();
    for name in names {
        let own = own_name(&control, &map, &name);
        pushed.push((find(&images, &map, &name.familiar())?.clone(), name, own));
    }
    let Some((first, ..)) = pushed.first() else {
        let message = format!("An image does not exist locally with the tag: {name}");
        return Err(ControlError::Missing(message));
    };
    let has_all = |node| pushed.iter().all(|(image, ..)| image.holders.contains(node));
    let is_own = pushed.iter().all(|(.., own)| own.is_some());
    if !is_own && !has_all(&control.cluster.node) {
        let holder = first.holders.iter().find(|node| has_all(node)).copied();
        let holder = holder.ok_or_else(|| {
            ControlError::Conflict(
                "no node has all of these images: push them one by one".to_owned(),
            )
        })?;
        let tag = tag.map(|tag| format!("&tag={tag}")).unwrap_or_default();
        let mut request = Request::post(format!("/images/{name}/push?node={holder}{tag}"));
        if let Some(to) = request.headers_mut() {
            *to = headers;
        }
        let request =
            request.body(Body::empty()).map_err(|error| ControlError::internal(&error))?;
        return forward::to(&control, holder, request).await;
    }
    let credentials = credentials::of_request(&headers);
    messages::answer(move |told| async move {
        let mut last = Vec::new();
        let mut head =
            Some(json!({"status": format!("The push refers to repository [{repository}]")}));
        for (image, name, own) in pushed {
            last.drain(..).for_each(|message| told.tell(message));
            let published = match own {
                Some(own) => publish_here(&control, &image, &own).await?,
                None => {
                    let tell = steps(told.clone(), head.take());
                    let credentials = credentials.clone();
                    let published =
                        control.images.publish(image.digest()?, &name, credentials, tell).await;
                    published.map_err(|error| failed(&error))?
                }
            };
            last.extend(head.take());
            last.extend(outcome(&name, &published));
        }
        Ok(last)
    })
    .await
}

/// The name as the cluster's own registry has it, if the image goes there. Where a container of this board
/// has that registry's port, it goes to the container.
fn own_name(control: &Control, map: &NetworkMap, name: &ImageName) -> Option<ImageName> {
    let own = map.own_image_name(name)?;
    let is_at = |host: &str| name.repository().starts_with(&format!("{host}:{REGISTRY_PORT}/"));
    let is_here = is_at("localhost") || is_at("127.0.0.1");
    let networks = control.engine.networks();
    let is_taken = control.engine.list().iter().any(|container| {
        let linked = networks.container(container.state.run).unwrap_or_default();
        linked.ports.iter().any(|port| port.port == REGISTRY_PORT)
    });
    (!(is_here && is_taken)).then_some(own)
}

/// An image of the cluster is in its registry as soon as it has a name there.
async fn publish_here(
    control: &Control,
    image: &KnownImage,
    own: &ImageName,
) -> Result<Published, ControlError> {
    let digest = image.digest()?;
    if !image.image.names.contains(&own.full()) {
        let order =
            Order { digest: image.image.digest.clone(), tag: Some(own.full()), ..Order::default() };
        carry_out(control, image, &order).await?;
    }
    let size = match control.images.open_blob(&digest.into(), 0).await {
        Ok((_, size)) => size,
        Err(_) => 0,
    };
    Ok(Published { digest, size, is_partial: false })
}

/// Draws what Docker's client draws: a line for each blob.
fn steps(told: Messages, head: Option<Value>) -> TellPush {
    let drawn: Mutex<(Option<Value>, BTreeMap<Digest, Instant>)> =
        Mutex::new((head, BTreeMap::new()));
    Arc::new(move |blob, step| {
        let mut drawn = drawn.lock().unwrap_or_else(PoisonError::into_inner);
        drawn.0.take().into_iter().for_each(|head| told.tell(head));
        let (status, detail) = match step {
            PushStep::Preparing => ("Preparing", json!({})),
            PushStep::Known => ("Layer already exists", json!({})),
            PushStep::Sent => ("Pushed", json!({})),
            PushStep::Sending { bytes, total } => {
                let now = Instant::now();
                if drawn.1.get(&blob).is_some_and(|at| now - *at < PAUSE) {
                    return;
                }
                drawn.1.insert(blob, now);
                ("Pushing", json!({"current": bytes, "total": total}))
            }
        };
        let id = &blob.hex()[..BLOB_DIGITS];
        told.tell(json!({"status": status, "progressDetail": detail, "id": id}));
    })
}

/// What Docker says at the end; `docker service create` and others read the digest from it.
fn outcome(name: &ImageName, published: &Published) -> Vec<Value> {
    let Published { digest, size, is_partial } = published;
    let tag = name.tag().unwrap_or_default();
    let mut lines = Vec::new();
    if *is_partial {
        let status = "Only the image for this node's platform is available and was pushed";
        lines.push(json!({"status": status}));
    }
    lines.push(json!({"status": format!("{tag}: digest: {digest} size: {size}")}));
    let aux = json!({"Tag": tag, "Digest": digest.to_string(), "Size": size});
    lines.push(json!({"progressDetail": {}, "aux": aux}));
    lines
}

fn failed(error: &PublishError) -> ControlError {
    let message = chain(error);
    match error {
        PublishError::Registry(refused) if refused.is_denied() => {
            ControlError::Refused { status: StatusCode::FORBIDDEN, message }
        }
        _ => ControlError::Internal(message),
    }
}

fn named(text: &str) -> Result<ImageName, ControlError> {
    text.parse().map_err(|error| ControlError::BadRequest(chain(&error)))
}

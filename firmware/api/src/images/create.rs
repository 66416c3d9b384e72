//! `POST /images/create`: `docker pull`.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{extract::State, http::HeaderMap, response::Response};
use bramble_build::parse_platform;
use bramble_cluster::{Digest, ImageName, chain};
use bramble_control::{Control, ControlError, images::resolve::status};
use bramble_engine::Event;
use bramble_images::{Credentials, FetchError, LayerStep, Progress, PullError, native_platform};
use serde_json::{Value, json};

use super::{bring, credentials};
use crate::{
    error::ApiError,
    messages::{self, Messages},
    parameters::{Parameters, parameter},
};

/// Digits of a layer's digest that name it to a person.
const LAYER_DIGITS: usize = 12;
/// Between two words on how far a layer is.
const PAUSE: Duration = Duration::from_millis(100);

/// Pulls an image, or all of a repository if no tag is given.
pub(super) async fn create(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let image = parameter(&parameters, "fromImage").unwrap_or_default();
    if image.is_empty() {
        let message = "POST /images/create without fromImage is not supported";
        return Err(ControlError::Unsupported(message.to_owned()).into());
    }
    let tag = parameter(&parameters, "tag").unwrap_or_default();
    let text = match tag {
        "" => image.to_owned(),
        digest if digest.contains(':') => format!("{image}@{digest}"),
        tag => format!("{image}:{tag}"),
    };
    let name: ImageName = text.parse().map_err(|error| ControlError::BadRequest(chain(&error)))?;
    // An image of the cluster's own registry is on some board, whichever is named.
    let name = control.node.network_map().own_image_name(&name).unwrap_or(name);
    let has_tag = name.tag().is_some_and(|tag| text.ends_with(&format!(":{tag}")));
    let is_all = !has_tag && name.digest().is_none();
    check_platform(&name, parameter(&parameters, "platform").unwrap_or_default())?;
    let credentials = credentials::of_request(&headers);
    messages::answer(move |told| async move {
        let listener = told.clone();
        // Whoever is no longer there wants it no longer. What came is kept for the next time.
        tokio::select! {
            pulled = pull(&control, name, is_all, credentials, &told) => pulled,
            () = listener.gone() => Ok(Vec::new()),
        }
    })
    .await
    .map_err(ApiError)
}

/// A board keeps what it can run; the others take from the registry or each other what they can.
fn check_platform(name: &ImageName, wanted: &str) -> Result<(), ControlError> {
    if wanted.is_empty() {
        return Ok(());
    }
    let asked = parse_platform(wanted).map_err(|error| ControlError::BadRequest(chain(&error)))?;
    let own = native_platform();
    if asked == own {
        return Ok(());
    }
    Err(ControlError::BadRequest(format!(
        "{} was requested for {wanted}, but this node is {}/{}: pull it on a node with that \
         platform",
        name.familiar(),
        own.os,
        own.architecture
    )))
}

async fn pull(
    control: &Control,
    name: ImageName,
    is_all: bool,
    credentials: Option<Credentials>,
    told: &Messages,
) -> Result<Vec<Value>, ControlError> {
    let mut names = vec![name.clone()];
    if is_all {
        let tags = tags(control, &name, credentials.clone()).await?;
        let named = tags.iter().map(|tag| format!("{}:{tag}", name.repository()).parse());
        names = named.collect::<Result<_, _>>().map_err(|error| ControlError::internal(&error))?;
    }
    let mut last = Vec::new();
    for name in names {
        last.drain(..).for_each(|message| told.tell(message));
        last = pull_one(control, &name, credentials.clone(), told).await?;
    }
    control.node.images_listed().await;
    Ok(last)
}

/// All tags of a repository, from the first that tells them: mirrors are asked first.
async fn tags(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
) -> Result<Vec<String>, ControlError> {
    let mut failed = ControlError::Missing(format!(
        "{} is not available from a registry",
        name.familiar_repository()
    ));
    for mut session in control.images.registries().sessions(name, credentials) {
        match session.tags().await {
            Ok(tags) => return Ok(tags),
            Err(error) => {
                let status = status(&error);
                failed = ControlError::Refused { status, message: chain(&error.of_pull(name)) };
            }
        }
    }
    Err(failed)
}

async fn pull_one(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
    told: &Messages,
) -> Result<Vec<Value>, ControlError> {
    let path = name.repository().split_once('/').map_or("", |(_, path)| path);
    let reference = name.digest().map(|digest| digest.to_string());
    let reference = reference.as_deref().or_else(|| name.tag()).unwrap_or_default();
    let head = json!({"status": format!("Pulling from {path}"), "id": reference});
    let progress = || {
        let (messages, mut steps) = (told.clone(), Steps::default());
        let mut head = Some(head.clone());
        move |step| {
            // Not before the registry has answered: a refusal has a status code of its own.
            head.take().into_iter().for_each(|head| messages.tell(head));
            steps.message(step).into_iter().for_each(|message| messages.tell(message));
        }
    };
    let pulled = bring::pull(control, name, credentials, progress).await;
    let pulled = pulled.map_err(|error| failed(&error))?;
    let familiar = match name.digest() {
        Some(digest) => format!("{}@{digest}", name.familiar_repository()),
        None => name.familiar(),
    };
    let status = match pulled.is_news {
        true => format!("Status: Downloaded newer image for {familiar}"),
        false => format!("Status: Image is up to date for {familiar}"),
    };
    let attributes = BTreeMap::from([("name".to_owned(), name.familiar_repository().to_owned())]);
    control.engine.tell(Event::new("image", "pull", &familiar, attributes));
    let digest = format!("Digest: {}", pulled.image.digest);
    Ok(vec![json!({"status": digest}), json!({"status": status})])
}

/// Turns steps into what Docker's client draws: a line for each layer.
#[derive(Debug, Default)]
struct Steps {
    told: BTreeMap<Digest, Instant>,
}

impl Steps {
    fn message(&mut self, step: Progress) -> Option<Value> {
        let Progress::Layer { blob, step } = step else { return None };
        let (status, detail) = match step {
            LayerStep::Known => ("Already exists", json!({})),
            LayerStep::Waiting => ("Pulling fs layer", json!({})),
            LayerStep::Fetching { bytes, total } => {
                let now = Instant::now();
                let is_soon = self.told.get(&blob).is_some_and(|at| now - *at < PAUSE);
                if is_soon {
                    return None;
                }
                self.told.insert(blob, now);
                ("Downloading", json!({"current": bytes, "total": total}))
            }
            LayerStep::Fetched => ("Download complete", json!({})),
            LayerStep::Unpacking => ("Extracting", json!({})),
            LayerStep::Unpacked => ("Pull complete", json!({})),
        };
        let id = &blob.hex()[..LAYER_DIGITS];
        Some(json!({"status": status, "progressDetail": detail, "id": id}))
    }
}

/// What a pull that failed is answered with.
fn failed(error: &PullError) -> ControlError {
    let message = chain(error);
    match error {
        PullError::Refused(refused) => {
            ControlError::Refused { status: status(refused.refusal()), message }
        }
        PullError::Fetch(FetchError::NoPlatform { .. }) => ControlError::Missing(message),
        _ => ControlError::Internal(message),
    }
}

//! `docker import`: an image of an archive of files.

use std::{collections::BTreeSet, io, sync::Arc};

use axum::{
    body::Body,
    extract::{RawQuery, State},
    http::HeaderMap,
    response::Response,
};
use bramble_build::{RunConfig, parse_platform};
use bramble_cluster::{ImageName, chain};
use bramble_control::{Control, ControlError, images::load};
use bramble_images::{Change, ConfigJson, native_platform};
use futures_util::TryStreamExt;
use serde_json::json;
use tokio_util::io::StreamReader;

use super::pull;
use crate::{
    error::ApiError,
    messages,
    parameters::{Parameters, every, parameter},
};

/// `POST /images/create`: from a registry, or by `fromSrc=-` from the archive in the request.
pub(super) async fn create(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    match parameter(&parameters, "fromSrc") {
        None => return Ok(pull::pull(control, &parameters, &headers).await?),
        Some("-") => {}
        Some(source) => {
            let message = format!(
                "importing from {source} is not supported: download it and import the file"
            );
            return Err(ControlError::Unsupported(message).into());
        }
    }
    let bad = |error: &(dyn std::error::Error + 'static)| ControlError::BadRequest(chain(error));
    let text = |key| parameter(&parameters, key).unwrap_or_default().to_owned();
    let (repository, tag) = (text("repo"), text("tag"));
    let mut names = BTreeSet::new();
    if !repository.is_empty() {
        let tag = if tag.is_empty() { String::new() } else { format!(":{tag}") };
        let name: ImageName = format!("{repository}{tag}").parse().map_err(|error| bad(&error))?;
        names.insert(name);
    }
    let changes = every(&query.unwrap_or_default(), "changes");
    let mut run = RunConfig::default();
    run.change(&changes).map_err(|error| bad(&error))?;
    let platform = match text("platform") {
        wanted if wanted.is_empty() => native_platform(),
        wanted => parse_platform(&wanted).map_err(|error| bad(&error))?,
    };
    let comment = match text("message") {
        message if message.is_empty() => "Imported from -".to_owned(),
        message => message,
    };
    let change = Change { run: ConfigJson::of(&run), comment, ..Change::default() };
    let archive = StreamReader::new(Box::pin(body.into_data_stream().map_err(io::Error::other)));
    messages::answer(move |_| async move {
        let digest = load::import(&control, archive, platform, change, names).await?;
        Ok(vec![json!({"status": digest.to_string()})])
    })
    .await
    .map_err(ApiError)
}

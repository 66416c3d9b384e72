//! `docker import`: creates an image from a file system archive.

use std::sync::Arc;

use axum::{body::Body, extract::State, http::HeaderMap, response::Response};
use bramble_build::{RunConfig, parse_platform};
use bramble_control::{Control, ControlError, images::load, transfers::async_reader};
use bramble_images::{Change, ConfigJson, native_platform};
use serde_json::json;

use super::pull;
use crate::{error::ApiError, messages, parameters::Parameters};

/// `POST /images/create`: pulls from a registry or, with `fromSrc=-`, imports the request body.
pub(super) async fn create(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    match parameters.get("fromSrc") {
        None => return Ok(pull::pull(control, &parameters, &headers).await?),
        Some("-") => {}
        Some(source) => {
            let message = format!(
                "importing from {source} is not supported: download it and import the file"
            );
            return Err(ControlError::Unsupported(message).into());
        }
    }
    let names = parameters.image_names()?;
    let mut run = RunConfig::default();
    run.change(&parameters.all("changes")).map_err(|error| ControlError::invalid(&error))?;
    let platform = parameters.non_empty("platform").map(parse_platform).transpose();
    let platform =
        platform.map_err(|error| ControlError::invalid(&error))?.unwrap_or_else(native_platform);
    let comment = parameters.non_empty("message").unwrap_or("Imported from -").to_owned();
    let change = Change { run: ConfigJson::of(&run), comment, ..Change::default() };
    let archive = async_reader(body);
    messages::respond(move |_| async move {
        let digest = load::import(&control, archive, platform, change, names).await?;
        Ok(vec![json!({"status": digest.to_string()})])
    })
    .await
    .map_err(ApiError)
}

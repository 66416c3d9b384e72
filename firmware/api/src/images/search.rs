//! `docker search`: Docker Hub's own search is no part of a registry, so only what is here is found.

use std::sync::Arc;

use axum::{Json, extract::State};
use bramble_api_types::image::references;
use bramble_control::{Control, ControlError};
use serde_json::{Value, json};

use super::known::known;
use crate::{
    error::ApiError,
    parameters::{Parameters, parameter},
};

/// `GET /images/search?term=`
pub(super) async fn search(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Vec<Value>>, ApiError> {
    let term = parameter(&parameters, "term").unwrap_or_default();
    let limit = parameter(&parameters, "limit").and_then(|limit| limit.parse().ok());
    let mut repositories: Vec<String> = Vec::new();
    for image in known(&control, &parameters).await {
        let (tags, _) = references(&image.image.digest, &image.image.names);
        let names = tags.iter().filter_map(|tag| Some(tag.rsplit_once(':')?.0.to_owned()));
        repositories.extend(names.filter(|name| name.contains(term)));
    }
    repositories.sort();
    repositories.dedup();
    if repositories.is_empty() {
        return Err(ControlError::Unsupported(format!(
            "no image in this cluster matches {term:?}, and Bramble does not search Docker Hub: \
             search https://hub.docker.com, then use `docker pull`"
        ))
        .into());
    }
    let found = |name: &String| {
        json!({
            "name": name,
            "description": "an image in this cluster",
            "star_count": 0,
            "is_official": false,
            "is_automated": false,
        })
    };
    Ok(Json(repositories.iter().take(limit.unwrap_or(usize::MAX)).map(found).collect()))
}

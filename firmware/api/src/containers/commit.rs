//! `POST /commit`: an image of what a container stands on and what it has written.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    extract::{Request, State},
    http::StatusCode,
};
use bramble_build::RunConfig;
use bramble_cluster::{ImageName, chain};
use bramble_images::Change;
use serde_json::{Map, Value, json};

use super::subject::Subject;
use crate::{
    api::Api,
    body,
    error::ApiError,
    parameters::{Parameters, every, flag, parameter},
    unsupported::says_nothing,
};

/// What of a container's configuration is its image's, too.
const KEPT: [&str; 12] = [
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Labels",
    "OnBuild",
    "Shell",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
];

pub(super) async fn commit(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
    request: Request,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let text = |name| parameter(&parameters, name).unwrap_or_default().to_owned();
    let names = names(&text("repo"), &text("tag"))?;
    let container = Subject::find(&api, &text("container"))?;
    let (parts, body) = request.into_parts();
    let asked = body::json(&parts.headers, body).await.unwrap_or_default();
    let run = configuration([image(&api, &container).await?, container.config(), asked]);
    let changes = every(parts.uri.query().unwrap_or_default(), "changes");
    let change = Change {
        run: changed(run, &changes)?,
        created_by: command(&container.config()),
        author: text("author"),
        comment: text("comment"),
    };
    let rootfs = container.rootfs_name(&api).await?;
    let is_paused = parameter(&parameters, "pause").is_none() || flag(&parameters, "pause");
    // Who was paused by hand stays so.
    let run = container.running(&api).ok().filter(|_| is_paused);
    let keeper = api.engine.keeper();
    if let Some(run) = run {
        keeper.pause(run, true).await.map_err(|error| ApiError::internal(&error))?;
    }
    let image = api.images.commit(&rootfs, change, names).await;
    if let Some(run) = run
        && let Err(error) = keeper.pause(run, false).await
    {
        tracing::warn!(%run, %error, "failed to unpause a container after a commit");
    }
    let image = image.map_err(|error| ApiError::internal(&error))?;
    api.board.images_listed().await;
    Ok((StatusCode::CREATED, Json(json!({"Id": image.digest.to_string()}))))
}

/// What ran in a container, as the history of an image says it.
fn command(config: &Value) -> String {
    let words = config["Cmd"].as_array().into_iter().flatten().filter_map(Value::as_str);
    words.collect::<Vec<_>>().join(" ")
}

fn names(repository: &str, tag: &str) -> Result<BTreeSet<ImageName>, ApiError> {
    if repository.is_empty() {
        return Ok(BTreeSet::new());
    }
    let name = if tag.is_empty() { repository.to_owned() } else { format!("{repository}:{tag}") };
    let name: ImageName = name.parse().map_err(|error| ApiError::BadRequest(format!("{error}")))?;
    Ok(BTreeSet::from([name]))
}

/// How containers run of the image that this one stands on.
async fn image(api: &Api, container: &Subject) -> Result<Value, ApiError> {
    let Some(digest) = container.image() else { return Ok(Value::Null) };
    let document = api.images.config_document(digest).await;
    let document = document.map_err(|error| ApiError::internal(&error))?;
    let mut document: Value = serde_json::from_slice(&document).unwrap_or_default();
    Ok(document["config"].take())
}

/// How containers of the new image run: what the last of these says, or else the one before.
fn configuration(sources: [Value; 3]) -> Value {
    let mut kept = Map::new();
    for source in sources {
        let Value::Object(source) = source else { continue };
        let is_kept =
            |(name, value): &(String, Value)| KEPT.contains(&name.as_str()) && !says_nothing(value);
        kept.extend(source.into_iter().filter(is_kept));
    }
    Value::Object(kept)
}

/// The same with what `docker commit --change` says.
fn changed(run: Value, changes: &[String]) -> Result<Value, ApiError> {
    let invalid = |error| format!("invalid container configuration: {error}");
    let mut read = RunConfig::read(run.clone()).map_err(invalid).map_err(ApiError::BadRequest)?;
    if changes.iter().all(|change| change.trim().is_empty()) {
        return Ok(run);
    }
    read.change(changes).map_err(|error| ApiError::BadRequest(chain(&error)))?;
    Ok(read.to_value())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_runs_as_its_container_unless_the_request_says_otherwise() {
        let image = json!({"Cmd": ["sh"], "Env": ["A=b"]});
        let own = json!({"Cmd": [], "User": "web", "Hostname": "abc", "Image": "busybox"});
        let asked = json!({"Cmd": ["top"], "User": ""});
        let expected = json!({"Cmd": ["top"], "Env": ["A=b"], "User": "web"});
        assert_eq!(configuration([image, own, asked]), expected);
    }

    #[test]
    fn changes_come_last() {
        let run = json!({"Cmd": ["top"], "Env": ["A=b"]});
        assert_eq!(changed(run.clone(), &[]), Ok(run.clone()));
        let changed = changed(run, &["ENV A=c".to_owned(), "USER web".to_owned()]);
        let changed = changed.expect("both are instructions");
        assert_eq!((&changed["Env"], &changed["User"]), (&json!(["A=c"]), &json!("web")));
    }

    #[test]
    fn a_configuration_of_another_shape_is_the_fault_of_the_request() {
        for run in [json!({"Labels": [null]}), json!({"Cmd": [7]}), json!({"User": ["0"]})] {
            assert!(matches!(changed(run, &[]), Err(ApiError::BadRequest(_))));
        }
    }

    #[test]
    fn names_are_what_was_asked_for() {
        let shown = |repository, tag| {
            names(repository, tag)
                .map(|names| names.iter().map(ImageName::full).collect::<Vec<_>>())
        };
        assert_eq!(shown("", "v1"), Ok(vec![]));
        assert_eq!(shown("mine", "v1"), Ok(vec!["docker.io/library/mine:v1".to_owned()]));
        assert!(shown("Mine!", "").is_err());
    }
}

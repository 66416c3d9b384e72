//! `POST /commit`: an image of what a container stands on and what it has written.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    extract::{Request, State},
    http::StatusCode,
};
use bramble_build::RunConfig;
use bramble_cluster::{ImageName, chain};
use bramble_control::{Control, ControlError};
use bramble_images::{Change, ConfigJson};
use bramble_workload::Config;
use serde_json::{Value, json};

use super::subject::Subject;
use crate::{
    body,
    error::ApiError,
    parameters::{Parameters, every, flag, parameter},
};

pub(super) async fn commit(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    request: Request,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let text = |name| parameter(&parameters, name).unwrap_or_default().to_owned();
    let names = names(&text("repo"), &text("tag"))?;
    let container = Subject::find(&control, &text("container"))?;
    let (parts, body) = request.into_parts();
    let requested =
        body::read(body::json(&parts.headers, body).await.unwrap_or_else(|_| json!({})))?;
    if !container.is_merged {
        let reason = format!("the configuration of container {} is unavailable", container.id);
        return Err(ControlError::Conflict(reason).into());
    }
    let config = container.config.clone();
    let changes = every(parts.uri.query().unwrap_or_default(), "changes");
    let change = Change {
        created_by: config.cmd.clone().unwrap_or_default().join(" "),
        run: ConfigJson::of(&image_config(config, requested, &changes)?),
        author: text("author"),
        comment: text("comment"),
    };
    let rootfs = container.rootfs_name(&control).await?;
    let is_paused = parameter(&parameters, "pause").is_none() || flag(&parameters, "pause");
    // Who was paused by hand stays so.
    let run = container.running().ok().filter(|_| is_paused);
    let keeper = control.engine.keeper();
    if let Some(run) = run {
        keeper.pause(run, true).await.map_err(|error| ControlError::internal(&error))?;
    }
    let image = control.images.commit(&rootfs, change, names).await;
    if let Some(run) = run
        && let Err(error) = keeper.pause(run, false).await
    {
        tracing::warn!(%run, %error, "failed to unpause a container after a commit");
    }
    let image = image.map_err(|error| ControlError::internal(&error))?;
    control.node.images_listed().await;
    Ok((StatusCode::CREATED, Json(json!({"Id": image.digest.to_string()}))))
}

fn names(repository: &str, tag: &str) -> Result<BTreeSet<ImageName>, ControlError> {
    if repository.is_empty() {
        return Ok(BTreeSet::new());
    }
    let name = if tag.is_empty() { repository.to_owned() } else { format!("{repository}:{tag}") };
    let name: ImageName =
        name.parse().map_err(|error| ControlError::BadRequest(format!("{error}")))?;
    Ok(BTreeSet::from([name]))
}

/// The new image's configuration: the container's, overridden by the request and then by `--change`.
fn image_config(
    container: Config,
    mut requested: Config,
    changes: &[String],
) -> Result<RunConfig, ControlError> {
    requested.merge(container);
    let mut config = RunConfig::from(requested);
    config.change(changes).map_err(|error| ControlError::BadRequest(chain(&error)))?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(container: Value, requested: Value, changes: &[String]) -> Value {
        let [container, requested] = [container, requested].map(|it| body::read(it).unwrap());
        json!(image_config(container, requested, changes).unwrap())
    }

    #[test]
    fn the_request_is_merged_with_the_containers_configuration() {
        let container = json!({
            "Cmd": ["sh"], "Env": ["A=b", "B=1"], "User": "web", "Hostname": "abc",
            "Labels": {"a": "b"}, "ExposedPorts": {"80/tcp": {}}, "Volumes": {"/data": {}},
        });
        let requested = json!({"Cmd": ["top"], "User": "", "Env": ["B=2"], "Labels": {"c": "d"}});
        let expected = json!({
            "Cmd": ["top"], "Entrypoint": [], "Env": ["B=2", "A=b"], "User": "web", "WorkingDir": "",
            "Labels": {"a": "b", "c": "d"}, "ExposedPorts": {"80/tcp": {}}, "Volumes": {"/data": {}},
        });
        assert_eq!(committed(container, requested, &[]), expected);
    }

    #[test]
    fn changes_come_last() {
        let changes = ["ENV A=c".to_owned(), "USER web".to_owned()];
        let changed = committed(json!({"Env": ["A=b"]}), json!({"User": "db"}), &changes);
        assert_eq!((&changed["Env"], &changed["User"]), (&json!(["A=c"]), &json!("web")));
    }

    #[test]
    fn a_configuration_of_another_shape_is_the_fault_of_the_request() {
        for config in [json!({"Labels": [null]}), json!({"Cmd": [7]}), json!({"User": ["0"]})] {
            assert!(matches!(body::read::<Config>(config), Err(ControlError::BadRequest(_))));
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

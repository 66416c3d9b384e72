//! `POST /commit`: creates an image from a container's image and writable layer.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Request, State},
    http::StatusCode,
};
use bramble_build::RunConfig;
use bramble_control::{Control, ControlError, containers::Subject};
use bramble_images::{Change, ConfigJson};
use bramble_workload::Config;
use serde_json::{Value, json};

use crate::{
    body,
    error::ApiError,
    parameters::{Parameters, is_true},
};

pub(super) async fn commit(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
    request: Request,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let names = parameters.image_names()?;
    let container = Subject::find(&control, parameters.text("container"))?;
    let (parts, body) = request.into_parts();
    let requested =
        body::read(body::json(&parts.headers, body).await.unwrap_or_else(|_| json!({})))?;
    if !container.is_merged {
        let reason = format!("the configuration of container {} is unavailable", container.id);
        return Err(ControlError::Conflict(reason).into());
    }
    let config = container.config.clone();
    let change = Change {
        created_by: config.cmd.clone().unwrap_or_default().join(" "),
        run: ConfigJson::of(&image_config(config, requested, &parameters.all("changes"))?),
        author: parameters.text("author").to_owned(),
        comment: parameters.text("comment").to_owned(),
    };
    let should_pause = parameters.get("pause").is_none_or(is_true);
    let digest = container.commit(&control, change, names, should_pause).await?;
    Ok((StatusCode::CREATED, Json(json!({"Id": digest.to_string()}))))
}

/// The new image's configuration: the container's, overridden by the request and then by `--change`.
fn image_config(
    container: Config,
    mut requested: Config,
    changes: &[String],
) -> Result<RunConfig, ControlError> {
    requested.merge(container);
    let mut config = RunConfig::from(requested);
    config.change(changes).map_err(|error| ControlError::invalid(&error))?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use bramble_cluster::ImageName;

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
    fn changes_are_applied_last() {
        let changes = ["ENV A=c".to_owned(), "USER web".to_owned()];
        let changed = committed(json!({"Env": ["A=b"]}), json!({"User": "db"}), &changes);
        assert_eq!((&changed["Env"], &changed["User"]), (&json!(["A=c"]), &json!("web")));
    }

    #[test]
    fn a_malformed_configuration_is_a_bad_request() {
        for config in [json!({"Labels": [null]}), json!({"Cmd": [7]}), json!({"User": ["0"]})] {
            assert!(matches!(body::read::<Config>(config), Err(ControlError::BadRequest(_))));
        }
    }

    #[test]
    fn names_are_built_from_repo_and_tag() {
        let names_of = |repository: &str, tag: &str| {
            Parameters::parse(&format!("repo={repository}&tag={tag}"))
                .image_names()
                .map(|names| names.iter().map(ImageName::full).collect::<Vec<_>>())
        };
        assert_eq!(names_of("", "v1"), Ok(vec![]));
        assert_eq!(names_of("mine", "v1"), Ok(vec!["docker.io/library/mine:v1".to_owned()]));
        assert!(names_of("Mine!", "").is_err());
    }
}

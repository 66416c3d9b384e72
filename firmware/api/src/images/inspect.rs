//! Images as `docker image ls` and `docker image inspect` show them.

use bramble_api_types::{
    image::{ImageSummary, references},
    json::{integer, rfc3339},
};
use serde_json::{Map, Value, json};

use super::{known::KnownImage, selection::built_at};

/// What a container's configuration says where an image does not.
fn unsaid() -> Value {
    json!({
        "Hostname": "",
        "Domainname": "",
        "User": "",
        "AttachStdin": false,
        "AttachStdout": false,
        "AttachStderr": false,
        "Tty": false,
        "OpenStdin": false,
        "StdinOnce": false,
        "Env": null,
        "Cmd": null,
        "Image": "",
        "Volumes": null,
        "WorkingDir": "",
        "Entrypoint": null,
        "OnBuild": null,
        "Labels": null,
    })
}

/// A line of the list. What it shares with others takes asking for, as in Docker.
pub(super) fn summary(known: &KnownImage, is_shared_wanted: bool) -> ImageSummary {
    let image = &known.image;
    let (repo_tags, repo_digests) = references(&image.digest, &image.names);
    ImageSummary {
        id: image.digest.clone(),
        repo_tags,
        repo_digests,
        created: integer(built_at(known).as_millis() / 1_000),
        size: integer(image.size),
        virtual_size: integer(image.size),
        shared_size: if is_shared_wanted { integer(image.shared) } else { -1 },
        containers: integer(known.users.len() as u64),
        labels: image.labels.clone(),
        holders: known.holders.iter().map(ToString::to_string).collect(),
        ..ImageSummary::default()
    }
}

/// `docker image inspect`; `config` is as in the OCI image specification.
pub(super) fn inspect(known: &KnownImage, config: &Value) -> Value {
    let (repo_tags, repo_digests) = references(&known.image.digest, &known.image.names);
    let text = |key: &str| config[key].as_str().unwrap_or_default();
    let layers = config.pointer("/rootfs/diff_ids").cloned().unwrap_or_else(|| json!([]));
    let mut run = unsaid();
    if let (Some(run), Some(said)) = (run.as_object_mut(), config["config"].as_object()) {
        run.extend(said.clone());
    }
    let comment = config["history"].as_array().and_then(|steps| steps.last()?["comment"].as_str());
    let mut inspected = json!({
        "Id": known.image.digest,
        "RepoTags": repo_tags,
        "RepoDigests": repo_digests,
        "Parent": "",
        "Comment": comment.unwrap_or_default(),
        "Created": known.image.created,
        "DockerVersion": "",
        "Author": text("author"),
        // docker-compose 1 looks for volumes here when it makes a container anew.
        "ContainerConfig": run,
        "Config": run,
        "Architecture": text("architecture"),
        "Os": text("os"),
        "Size": known.image.size,
        "GraphDriver": {"Name": "overlayfs", "Data": Value::Null},
        "RootFS": {"Type": "layers", "Layers": layers},
        "Metadata": {"LastTagTime": rfc3339(known.image.named_at)},
    });
    let variant = text("variant");
    if !variant.is_empty()
        && let Some(inspected) = inspected.as_object_mut()
    {
        inspected.extend(Map::from_iter([("Variant".to_owned(), variant.into())]));
    }
    inspected
}

//! Images as `docker image inspect` shows them.

use bramble_api_types::{image::references, json::rfc3339};
use bramble_control::images::catalog::CatalogImage;
use serde_json::{Value, json};

/// Defaults for the fields that an image's configuration omits.
fn config_defaults() -> Value {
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

/// `docker image inspect`; `config` is as in the OCI image specification.
pub(super) fn inspect(entry: &CatalogImage, config: &Value) -> Value {
    let (repo_tags, repo_digests) = references(&entry.image.digest, &entry.image.names);
    let text = |key: &str| config[key].as_str().unwrap_or_default();
    let layers = config.pointer("/rootfs/diff_ids").cloned().unwrap_or_else(|| json!([]));
    let mut run = config_defaults();
    if let (Some(run), Some(content)) = (run.as_object_mut(), config["config"].as_object()) {
        run.extend(content.clone());
    }
    let comment = config["history"].as_array().and_then(|steps| steps.last()?["comment"].as_str());
    // Legacy images have a layer ID in this field.
    let parent = if text("parent").starts_with("sha256:") { text("parent") } else { "" };
    let mut inspected = json!({
        "Id": entry.image.digest,
        "RepoTags": repo_tags,
        "RepoDigests": repo_digests,
        "Parent": parent,
        "Comment": comment.unwrap_or_default(),
        "Created": entry.image.created,
        "DockerVersion": "",
        "Author": text("author"),
        // docker-compose 1 reads volumes from here when it recreates a container.
        "ContainerConfig": run,
        "Config": run,
        "Architecture": text("architecture"),
        "Os": text("os"),
        "Size": entry.image.size,
        "GraphDriver": {"Name": "overlayfs", "Data": Value::Null},
        "RootFS": {"Type": "layers", "Layers": layers},
        "Metadata": {"LastTagTime": rfc3339(entry.image.named_at)},
    });
    if !text("variant").is_empty() {
        inspected["Variant"] = text("variant").into();
    }
    inspected
}

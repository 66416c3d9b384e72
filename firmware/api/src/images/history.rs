//! `docker history`: the build steps and layers of an image.

use bramble_api_types::image::references;
use bramble_control::images::catalog::CatalogImage;
use serde_json::{Value, json};

/// The steps of an image, newest first; `config` is as in the OCI image specification.
pub(super) fn history(entry: &CatalogImage, config: &Value) -> Value {
    let steps = config["history"].as_array().cloned().unwrap_or_default();
    let mut sizes = entry.image.layers.iter().copied();
    let mut lines: Vec<Value> = steps.iter().map(|step| line(step, &mut sizes)).collect();
    // History entries are optional for layers.
    lines.extend(
        sizes.map(|size| json!({"Created": 0, "CreatedBy": "", "Comment": "", "Size": size})),
    );
    lines.reverse();
    let (tags, _) = references(&entry.image.digest, &entry.image.names);
    for (index, line) in lines.iter_mut().enumerate() {
        let (id, tags) = match index {
            0 => (entry.image.digest.as_str(), json!(tags)),
            _ => ("<missing>", Value::Null),
        };
        (line["Id"], line["Tags"]) = (id.into(), tags);
    }
    lines.into()
}

fn line(step: &Value, sizes: &mut impl Iterator<Item = u64>) -> Value {
    let text = |key: &str| step[key].as_str().unwrap_or_default();
    let created = text("created").parse().map_or(0, jiff::Timestamp::as_second);
    let is_empty = step["empty_layer"].as_bool() == Some(true);
    let size = if is_empty { 0 } else { sizes.next().unwrap_or(0) };
    json!({
        "Created": created,
        "CreatedBy": text("created_by"),
        "Comment": text("comment"),
        "Size": size,
    })
}

#[cfg(test)]
mod tests {
    use bramble_control::images::inventory::LocalImage;

    use super::*;

    #[test]
    fn history_is_newest_first_and_includes_undescribed_layers() {
        let image = LocalImage {
            digest: "sha256:1".to_owned(),
            names: vec!["docker.io/library/a:1".to_owned()],
            layers: vec![10, 20],
            ..LocalImage::default()
        };
        let entry = CatalogImage { image, ..CatalogImage::default() };
        let config = json!({"history": [
            {"created": "1970-01-01T00:00:07Z", "created_by": "ADD /"},
            {"created_by": "CMD", "empty_layer": true},
        ]});
        let lines = history(&entry, &config);
        let all = lines.as_array().expect("a JSON array").iter();
        let steps: Vec<_> = all.map(|it| (&it["CreatedBy"], &it["Size"])).collect();
        assert_eq!(
            steps,
            [(&json!(""), &json!(20)), (&json!("CMD"), &json!(0)), (&json!("ADD /"), &json!(10))]
        );
        assert_eq!((&lines[0]["Id"], &lines[0]["Tags"]), (&json!("sha256:1"), &json!(["a:1"])));
        assert_eq!((&lines[2]["Id"], &lines[2]["Created"]), (&json!("<missing>"), &json!(7)));
        assert_eq!(history(&CatalogImage::default(), &json!({})), json!([]));
    }
}

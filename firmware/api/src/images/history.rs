//! `docker history`: how an image came to be, layer by layer.

use bramble_api_types::image::references;
use serde_json::{Value, json};

use super::known::KnownImage;

/// The steps of an image, newest first; `config` is as in the OCI image specification.
pub(super) fn history(known: &KnownImage, config: &Value) -> Value {
    let steps = config["history"].as_array().cloned().unwrap_or_default();
    let mut sizes = known.image.layers.iter().copied();
    let mut lines: Vec<Value> = steps.iter().map(|step| line(step, &mut sizes)).collect();
    // Builders need not say how they made a layer.
    lines.extend(
        sizes.map(|size| json!({"Created": 0, "CreatedBy": "", "Comment": "", "Size": size})),
    );
    lines.reverse();
    let (tags, _) = references(&known.image.digest, &known.image.names);
    for (place, line) in lines.iter_mut().enumerate() {
        let (id, tags) = match place {
            0 => (known.image.digest.as_str(), json!(tags)),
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
    use super::*;
    use crate::images::held::HeldImage;

    #[test]
    fn steps_are_told_newest_first_and_layers_that_nobody_explains_too() {
        let image = HeldImage {
            digest: "sha256:1".to_owned(),
            names: vec!["docker.io/library/a:1".to_owned()],
            layers: vec![10, 20],
            ..HeldImage::default()
        };
        let known = KnownImage { image, ..KnownImage::default() };
        let config = json!({"history": [
            {"created": "1970-01-01T00:00:07Z", "created_by": "ADD /"},
            {"created_by": "CMD", "empty_layer": true},
        ]});
        let lines = history(&known, &config);
        let all = lines.as_array().expect("a list").iter();
        let told: Vec<_> = all.map(|it| (&it["CreatedBy"], &it["Size"])).collect();
        assert_eq!(
            told,
            [(&json!(""), &json!(20)), (&json!("CMD"), &json!(0)), (&json!("ADD /"), &json!(10))]
        );
        assert_eq!((&lines[0]["Id"], &lines[0]["Tags"]), (&json!("sha256:1"), &json!(["a:1"])));
        assert_eq!((&lines[2]["Id"], &lines[2]["Created"]), (&json!("<missing>"), &json!(7)));
        assert_eq!(history(&KnownImage::default(), &json!({})), json!([]));
    }
}

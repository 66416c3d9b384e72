//! Changes an image's tag in a stack's stored files, and keeps their comments and layout.
//!
//! A tag may come from an override file, an anchor, a variable or its default. Each place with the
//! old text is therefore tried in turn, and the Compose loader shows which one counts.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::{
    service::ServiceSpec,
    stack::{StackSources, StackSpec},
};
use bramble_compose::{deploy::is_same_tag, stack::IMAGE_LABEL};

use crate::{ControlError, stacks::sources::Directory};

/// How many places are tried for one service.
const ATTEMPTS: usize = 100;

/// An image name with another tag and no digest.
pub(super) fn with_tag(image: &str, tag: &str) -> String {
    format!("{}:{tag}", split(image).0)
}

/// Edits the sources so that each service in `images` has that image. Services that share a tag's
/// variable are added to `images`. Returns warnings.
pub(super) fn retag(
    name: &str,
    stored: &mut StackSpec,
    images: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, ControlError> {
    let refuse = |service: &str| {
        ControlError::Conflict(format!(
            "cannot set the tag of {service} in the stored Compose files: edit them, and run `bramble stack update {name} -c FILE`"
        ))
    };
    let original = load(name, &stored.sources, stored)?;
    let mut current = original.clone();
    for (service, requested) in &*images {
        let old = image(current.get(service).ok_or_else(|| refuse(service))?).to_owned();
        if is_wanted(&old, requested) {
            continue;
        }
        let pairs = replacements(&old, split(requested).1);
        let found = pairs
            .iter()
            .flat_map(|(old, new)| edits(&stored.sources, old, new))
            .take(ATTEMPTS)
            .find_map(|sources| {
                let loaded = load(name, &sources, stored).ok()?;
                is_wanted(image(loaded.get(service)?), requested).then_some((sources, loaded))
            });
        (stored.sources, current) = found.ok_or_else(|| refuse(service))?;
    }
    let mut warnings = Vec::new();
    for (service, before) in &original {
        let after = current.get(service).ok_or_else(|| refuse(service))?;
        if settings(before) != settings(after) {
            warnings.push(format!(
                "{service} has other settings that use the tag: they change at the next deployment"
            ));
        }
        match images.get(service) {
            Some(requested) if !is_wanted(image(after), requested) => return Err(refuse(service)),
            Some(_) => {}
            None if image(before) == image(after) => continue,
            None => warnings
                .push(format!("{service} shares the tag in the Compose files, and is updated too")),
        }
        images.insert(service.clone(), image(after).to_owned());
    }
    Ok(warnings)
}

fn load(
    name: &str,
    sources: &StackSources,
    base: &StackSpec,
) -> Result<BTreeMap<String, ServiceSpec>, ControlError> {
    let stack = Directory::new(name, sources, base)?.load_stack(name, sources.clone())?;
    Ok(stack.services.into_iter().map(|service| (service.name.clone(), service)).collect())
}

fn image(service: &ServiceSpec) -> &str {
    service.labels.get(IMAGE_LABEL).unwrap_or(&service.task_template.container_spec.image)
}

fn is_wanted(image: &str, requested: &str) -> bool {
    !image.contains('@') && is_same_tag(image, requested)
}

fn settings(service: &ServiceSpec) -> serde_json::Value {
    let mut service = service.clone();
    service.labels.remove(IMAGE_LABEL);
    service.task_template.container_spec.image.clear();
    serde_json::json!(service)
}

/// The repository as it is written, and the tag with any digest.
fn split(image: &str) -> (&str, &str) {
    let start = image.rfind('/').unwrap_or(0);
    let end = image[start..].find([':', '@']).map_or(image.len(), |index| start + index);
    (&image[..end], image[end..].trim_start_matches(':'))
}

/// A file may spell out the image, its last component, its tag, or only the version in that.
fn replacements(image: &str, tag: &str) -> Vec<(String, String)> {
    let version =
        |tag: &str| tag.trim_start_matches('v').split('-').next().unwrap_or_default().to_owned();
    let (last, old) = (image.rsplit('/').next().unwrap_or(image), split(image).1);
    let mut pairs = vec![
        (last.to_owned(), with_tag(last, tag)),
        (old.to_owned(), tag.to_owned()),
        (version(old), version(tag)),
    ];
    pairs.retain(|(old, new)| !old.is_empty() && old != new);
    pairs.dedup();
    pairs
}

/// The sources with one occurrence of `old` replaced, for each occurrence.
fn edits<'a>(
    sources: &'a StackSources,
    old: &'a str,
    new: &'a str,
) -> impl Iterator<Item = StackSources> + 'a {
    let variants = move |text: String| {
        let is_digit = |letter: char| letter.is_ascii_digit();
        let starts = text.match_indices(old).map(|(start, _)| start);
        let starts = starts.filter(|start| {
            !text[..*start].ends_with(is_digit) && !text[start + old.len()..].starts_with(is_digit)
        });
        Vec::from_iter(starts.take(ATTEMPTS))
            .into_iter()
            .map(move |start| [&text[..start], new, &text[start + old.len()..]].concat())
    };
    let variables = sources.environment.iter().flat_map(move |(key, value)| {
        variants(value.clone()).map(move |value| {
            let mut edited = sources.clone();
            edited.environment.insert(key.clone(), value);
            edited
        })
    });
    let main = variants(sources.compose.clone())
        .map(move |compose| StackSources { compose, ..sources.clone() });
    let files = sources.files.iter().flat_map(move |(path, content)| {
        let text =
            BASE64_STANDARD.decode(content).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        variants(text.unwrap_or_default()).map(move |text| {
            let mut edited = sources.clone();
            edited.files.insert(path.clone(), BASE64_STANDARD.encode(text));
            edited
        })
    });
    variables.chain(main).chain(files)
}

//! Which images are in use, and which could not be pulled again.

use std::collections::BTreeSet;

use bramble_api_types::{image::ImageUsage, partial::Partial};
use bramble_cluster::{Image, ImageName, Timestamp};
use futures_util::future::join_all;

use super::{
    catalog::{self, CatalogImage, Scope},
    removal,
    replaceable::{self, Question},
    resolve::overrides_registry,
    selection::summary,
};
use crate::{Control, ControlError};

/// Lists the images of all nodes that respond, from any node.
pub async fn list(control: &Control) -> Result<Partial<Vec<ImageUsage>>, ControlError> {
    let needed = removal::fetch_needed(control).await?;
    let question = Question { digests: needed.clone(), is_preview: true, ..Question::default() };
    let older = replaceable::ask(control, &question).await;
    let Partial { value: images, unanswered } = catalog::survey(control, Scope::Cluster).await;
    let mut described = Vec::new();
    for entry in &images {
        described.push(describe(control, entry, &needed, &older));
    }
    let value = join_all(described).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(Partial { value, unanswered })
}

async fn describe(
    control: &Control,
    entry: &CatalogImage,
    needed: &BTreeSet<String>,
    older: &BTreeSet<String>,
) -> Result<ImageUsage, ControlError> {
    let digest = entry.digest()?;
    // The node that built or loaded it may be down, and the copies do not record their origin.
    let recorded = control.cluster.state().images().get(&digest).map(|image| image.named_at);
    let image = Image {
        digest,
        names: entry.image.names.iter().cloned().collect(),
        size: entry.image.size,
        holders: entry.holders.iter().copied().collect(),
        named_at: entry.image.named_at.max(recorded.unwrap_or_default()),
    };
    let tags: Vec<String> = entry.tags().cloned().collect();
    let is_pushed =
        |name: &String| name.parse::<ImageName>().is_ok_and(|it| it.own_path().is_some());
    // The origin of an image that has lost its tag is unknown, so it counts as irreplaceable.
    let mut is_local_only = image.names.is_empty()
        || image.names.iter().any(is_pushed)
        || (tags.is_empty() && image.named_at != Timestamp::default());
    for tag in &tags {
        is_local_only = is_local_only || overrides_registry(control, Some(&image), tag).await;
    }
    // A prune removes the image of an older revision if its registry still has it.
    let is_replaceable =
        older.contains(&entry.image.digest) && !is_local_only && entry.users.is_empty();
    Ok(ImageUsage {
        image: summary(entry, false),
        is_unused: is_replaceable || removal::is_unused(entry, needed),
        is_local_only,
    })
}

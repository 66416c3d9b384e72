//! Removes and prunes images, on all nodes that hold them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::image::{DeletedImage, ImagesPruned};
use bramble_cluster::{ClusterState, Digest, ImageName, NetworkMap, ServiceId};
use bramble_planner::references::references;
use futures_util::FutureExt;
use hyper::StatusCode;

use super::{
    catalog::{self, CatalogImage, Scope, is_tagged},
    edit::{self, Edit, familiar},
    replaceable::{self, Question},
    selection::Selection,
};
use crate::{
    Control, ControlError, filters::Filters, leader, membership::MembershipState, peer::Call,
    trash::entry_needing,
};

/// The leader's route for [`needed`].
pub const NEEDED_ROUTE: &str = "/bramble/images/needed";
/// The leader's route for [`checkpoint_images`].
pub const CHECKPOINTS_ROUTE: &str = "/bramble/images/checkpoints";
/// The length of an ID in Docker's messages.
const ID_DIGITS: usize = 12;

/// Removes a tag, and the image with its last tag. An ID removes the image with all its tags.
pub async fn remove(
    control: &Arc<Control>,
    scope: Scope,
    name: &str,
    is_forced: bool,
) -> Result<Vec<DeletedImage>, ControlError> {
    let image = catalog::get(control, scope, name).await?;
    let edit = plan(&image, name, is_forced)?;
    if edit.is_removed
        && !is_forced
        && let Some(stack) = checkpoint_with(control, &edit.digest).await?
    {
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {} (must be forced) - image is needed by the checkpoint of \
             stack {stack}",
            short(&edit.digest)
        )));
    }
    if edit.is_removed
        && !is_forced
        && let Some(entry) = trash_entry_with(control, &edit.digest).boxed().await?
    {
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {} (must be forced) - image is needed by trash entry {entry}",
            short(&edit.digest)
        )));
    }
    edit::apply(control, &image, &edit).await?;
    Ok(report(&edit))
}

/// Fails if Docker Compose is about to remove a service's image. A stopped stack may have no container
/// that holds it, and no registry has an image that was built in the cluster.
pub async fn protect_from_compose(control: &Control, name: &str) -> Result<(), ControlError> {
    let digest = catalog::get(control, Scope::Cluster, name).await?.digest()?;
    if !control.node.network_map().images.values().any(|images| images.contains(&digest)) {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "conflict: unable to delete {name} - a service of this cluster needs the image"
    )))
}

/// The stack that needs an image for a rollback with data. A worker asks the leader, but only about
/// an image that the cluster requires, so that it can remove the others without a quorum.
async fn checkpoint_with(control: &Control, digest: &str) -> Result<Option<String>, ControlError> {
    let local = || checkpoint_images(&control.cluster.state());
    if !must_ask_leader(control, NetworkMap::REQUIRED_IMAGES, digest) {
        return Ok(local().remove(digest));
    }
    match leader::run(control, Call::get(CHECKPOINTS_ROUTE), async { Ok(local()) }).await {
        Ok(mut stacks) => Ok(stacks.remove(digest)),
        Err(error) => Err(ControlError::Conflict(format!(
            "conflict: unable to delete {} (must be forced) - failed to ask the leader whether a \
             checkpoint needs the image: {error}",
            short(digest)
        ))),
    }
}

/// The entry of the trash that needs an image for its restore.
async fn trash_entry_with(
    control: &Arc<Control>,
    digest: &str,
) -> Result<Option<String>, ControlError> {
    let Ok(image) = digest.parse::<Digest>() else { return Ok(None) };
    if !must_ask_leader(control, NetworkMap::REVISION_IMAGES, digest) {
        return Ok(entry_needing(control, image).await);
    }
    let call = Call::get(format!("/bramble/images/{image}/trash-entry"));
    match leader::run(control, call, async { Ok(entry_needing(control, image).await) }).await {
        Ok(entry) => Ok(entry),
        // An earlier release has no trash.
        Err(error) if error.status() == StatusCode::NOT_FOUND => Ok(None),
        Err(error) => Err(ControlError::Conflict(format!(
            "conflict: unable to delete {} (must be forced) - failed to ask the leader whether a \
             trash entry needs the image: {error}",
            short(digest)
        ))),
    }
}

/// Whether this node is a worker, and its map has the image under the reserved `key`.
fn must_ask_leader(control: &Control, key: ServiceId, digest: &str) -> bool {
    let map = control.node.network_map();
    let is_retained = digest
        .parse::<Digest>()
        .is_ok_and(|image| map.images.get(&key).is_some_and(|images| images.contains(&image)));
    let is_worker = control.membership.state() == MembershipState::Member
        && control.cluster.state().cluster().is_none();
    is_worker && is_retained
}

/// The digests of the images that checkpoints need, each with one of their stacks.
pub fn checkpoint_images(state: &ClusterState) -> BTreeMap<String, String> {
    let updates = state.operations().filter_map(|operation| operation.update());
    let mut stacks = BTreeMap::new();
    for update in updates.filter(|update| !update.change.objects.is_empty()) {
        for image in &update.previous_images {
            stacks.insert(image.to_string(), update.change.stack.clone());
        }
    }
    stacks
}

/// Removes the images that no container or service uses. Tagged images are kept unless the filters
/// include `dangling=false`, which Docker's client sends for `--all`. Unless `only` is empty, it lists
/// the digests that may be removed. An older revision keeps only the images that no registry has.
pub async fn prune(
    control: &Control,
    scope: Scope,
    filters: Filters,
    only: &[String],
) -> Result<ImagesPruned, ControlError> {
    let images = catalog::list(control, scope).await;
    let selection = Selection::new(control, filters, &images)?;
    let is_all = selection.is_dangling() == Some(false);
    let mut needed = fetch_needed(control).await?;
    let is_selected = |entry: &&CatalogImage| {
        entry.users.is_empty()
            && (only.is_empty() || only.contains(&entry.image.digest))
            && (is_all || entry.tags().count() == 0)
            && selection.matches_except_dangling(entry)
    };
    let selected = Vec::from_iter(images.iter().filter(is_selected));
    let digests = selected.iter().map(|entry| entry.image.digest.clone());
    let digests = digests.filter(|digest| needed.contains(digest)).collect();
    needed =
        &needed - &replaceable::ask(control, &Question { digests, ..Question::default() }).await;
    let mut pruned = ImagesPruned::default();
    for image in selected.into_iter().filter(|entry| is_unused(entry, &needed)) {
        let edit = Edit::remove(image);
        pruned.space_reclaimed += edit::apply(control, image, &edit).await?;
        pruned.images_deleted.extend(report(&edit));
    }
    Ok(pruned)
}

/// Whether no container uses an image, and it is not among those from [`fetch_needed`].
pub(super) fn is_unused(entry: &CatalogImage, needed: &BTreeSet<String>) -> bool {
    entry.users.is_empty() && !needed.contains(&entry.image.digest)
}

/// [`needed`] from any node.
pub(super) async fn fetch_needed(control: &Control) -> Result<BTreeSet<String>, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(BTreeSet::new());
    }
    let local = async { Ok(needed(&control.cluster.state())) };
    leader::run(control, Call::get(NEEDED_ROUTE), local).await
}

/// The digests of the images that the cluster refers to.
pub fn needed(state: &ClusterState) -> BTreeSet<String> {
    references(state).images(state).iter().map(ToString::to_string).collect()
}

/// Decides what removing this name does, with Docker's rules and error messages.
fn plan(entry: &CatalogImage, name: &str, is_forced: bool) -> Result<Edit, ControlError> {
    let digest = entry.image.digest.clone();
    let id = short(&digest);
    let tags: BTreeSet<String> = entry.tags().cloned().collect();
    let named = name.parse::<ImageName>().ok().filter(|name| name.digest().is_none());
    let named = named.map(|name| name.full()).filter(|name| tags.contains(name));
    let user = entry.users.iter().max_by_key(|user| user.is_running);
    if let Some(tag) = named {
        if tags.len() > 1 {
            return Ok(Edit { digest, names: BTreeSet::from([tag]), ..Edit::default() });
        }
        if let (Some(user), false) = (user, is_forced) {
            return Err(ControlError::Conflict(format!(
                "conflict: unable to remove repository reference {name:?} (must force) - container {} \
                 is using its referenced image {id}",
                short(&user.id)
            )));
        }
        // A running container keeps the image, which becomes dangling.
        let is_removed = !entry.users.iter().any(|user| user.is_running);
        return Ok(Edit { digest, names: tags, is_removed, tag: None });
    }
    if let Some(user) = user.filter(|user| user.is_running || !is_forced) {
        let (hint, state) = match user.is_running {
            true => ("cannot be forced", "running"),
            false => ("must be forced", "stopped"),
        };
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {id} ({hint}) - image is being used by {state} container {}",
            short(&user.id)
        )));
    }
    if tags.len() > 1 && !is_forced {
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {id} (must be forced) - image is referenced in multiple \
             repositories"
        )));
    }
    Ok(Edit::remove(entry))
}

fn short(id: &str) -> String {
    id.strip_prefix("sha256:").unwrap_or(id).chars().take(ID_DIGITS).collect()
}

fn report(edit: &Edit) -> Vec<DeletedImage> {
    let tags = edit.names.iter().filter(|name| is_tagged(name));
    let deleted = edit.is_removed.then(|| DeletedImage::Deleted(edit.digest.clone()));
    tags.map(|name| DeletedImage::Untagged(familiar(name))).chain(deleted).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Digest;
    use serde_json::json;

    use super::*;
    use crate::images::inventory::{LocalImage, User};

    fn image(names: &[&str], users: &[bool]) -> CatalogImage {
        let image = LocalImage {
            digest: Digest::from_bytes([1; 32]).to_string(),
            names: names.iter().map(ToString::to_string).collect(),
            ..LocalImage::default()
        };
        let user =
            |is_running: &bool| User { id: "task12345678910".to_owned(), is_running: *is_running };
        let users = users.iter().map(user).collect();
        CatalogImage { image, users, ..CatalogImage::default() }
    }

    fn refusal(image: &CatalogImage, name: &str, is_forced: bool) -> String {
        plan(image, name, is_forced).expect_err("the image is in use").to_string()
    }

    #[test]
    fn an_image_is_removed_with_its_last_tag() {
        let (one, two) = ("docker.io/library/a:1", "docker.io/library/b:1");
        let image = |users: &[bool]| image(&[one, two, "docker.io/library/a"], users);
        let edit = plan(&image(&[true]), "a:1", false).expect("another name stays");
        assert_eq!((edit.is_removed, json!(report(&edit))), (false, json!([{"Untagged": "a:1"}])));
        let refused = refusal(&image(&[]), "010101010101", false);
        assert!(
            refused.ends_with("(must be forced) - image is referenced in multiple repositories")
        );
        let edit = plan(&image(&[]), "010101010101", true).expect("a forced removal succeeds");
        assert_eq!(report(&edit).len(), 3, "{edit:?}");
    }

    #[test]
    fn an_image_in_use_is_refused_with_dockers_messages() {
        let name = "docker.io/library/a:latest";
        let (running, stopped) = (image(&[name], &[false, true]), image(&[name], &[false]));
        assert_eq!(
            refusal(&running, "a", false),
            "conflict: unable to remove repository reference \"a\" (must force) - container \
             task12345678 is using its referenced image 010101010101"
        );
        assert_eq!(
            refusal(&running, "0101010101", true),
            "conflict: unable to delete 010101010101 (cannot be forced) - image is being used by \
             running container task12345678"
        );
        assert!(
            refusal(&stopped, "0101010101", false).contains("(must be forced) - image is being")
        );
        assert!(plan(&stopped, "0101010101", true).expect("a forced removal succeeds").is_removed);
        assert!(!plan(&running, "a", true).expect("the image is untagged").is_removed);
    }
}

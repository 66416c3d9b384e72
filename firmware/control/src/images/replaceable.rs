//! Finds the images of older revisions that their registries still have, and that may therefore go.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{ClusterState, Digest, ImageName};
use bramble_images::Credentials;
use bramble_planner::references::older_images;
use futures_util::{FutureExt, future::join_all};
use serde::{Deserialize, Serialize};

use super::{resolve, stored_logins};
use crate::{Control, leader, peer::Call};

/// The leader's route for [`confirm`].
pub const ROUTE: &str = "/bramble/images/replaceable";

/// The images that a node would like to remove.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    pub(super) digests: BTreeSet<String>,
    /// Whether an image may go although an entry of the trash refers to it.
    pub(super) includes_trash: bool,
    /// Whether the answer is only displayed, so that no registry needs to confirm it.
    pub(super) is_preview: bool,
}

/// Lets this node's store evict the images that the leader confirms.
pub fn connect(control: &Arc<Control>) {
    let weak = Arc::downgrade(control);
    control.images.confirm_with(Box::new(move |images, is_scarce| {
        let control = weak.upgrade();
        let digests = images.iter().map(ToString::to_string).collect();
        let question = Question { digests, includes_trash: is_scarce, is_preview: false };
        Box::pin(async move {
            let Some(control) = control else { return BTreeSet::new() };
            let confirmed = ask(&control, &question).await;
            confirmed.iter().filter_map(|digest| digest.parse().ok()).collect()
        })
    }));
}

/// [`confirm`] from any node. Without an answer, no image is replaceable.
pub(super) async fn ask(control: &Control, question: &Question) -> BTreeSet<String> {
    if question.digests.is_empty() {
        return BTreeSet::new();
    }
    let call = Call { is_read: true, ..Call::post(ROUTE, question) };
    let local = async { Ok(confirm(control, question).await) };
    leader::run(control, call, local).boxed().await.unwrap_or_default()
}

/// The digests that no service or rollback needs, and that a registry has now. Runs on the leader.
pub async fn confirm(control: &Control, question: &Question) -> BTreeSet<String> {
    let state = control.cluster.state();
    let mut older = older_images(&state, question.includes_trash);
    older.retain(|digest, _| question.digests.contains(&digest.to_string()));
    let checks = older.iter().map(|(digest, names)| async {
        for name in &*names {
            if question.is_preview || is_in_registry(control, &state, name, *digest).await {
                return Some(digest.to_string());
            }
        }
        None
    });
    join_all(checks).await.into_iter().flatten().collect()
}

async fn is_in_registry(
    control: &Control,
    state: &ClusterState,
    name: &str,
    digest: Digest,
) -> bool {
    let Ok(pinned) = format!("{name}@{digest}").parse::<ImageName>() else { return false };
    // The cluster's own registry serves the very copy that would be removed.
    let is_own = pinned.own_path().is_some() || state.own_image_name(&pinned).is_some();
    let image = state.images().get(&digest).map(AsRef::as_ref);
    if is_own || resolve::overrides_registry(control, image, name).await {
        return false;
    }
    let lookup = control.images.registries().lookup(&pinned, login(control, state, &pinned));
    lookup.without_mirrors().digest().await.is_ok()
}

/// The credentials of a service that uses the repository, or else the cluster's.
fn login(control: &Control, state: &ClusterState, name: &ImageName) -> Option<Credentials> {
    let user = state.services().values().find(|service| {
        let used = service.spec.task.container.image.name.parse::<ImageName>();
        used.is_ok_and(|used| used.repository() == name.repository())
    });
    match user {
        Some(service) => resolve::login_for(control, &service.spec),
        None => stored_logins::local(control, &name.registry()),
    }
}

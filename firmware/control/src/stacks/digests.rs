//! Chooses the services whose tags a deployment does not look up. Runs on the leader.

use bramble_api_types::stack::{
    Layout, LayoutRequest, Outcome, PullPolicy, ResolveImage, Revision,
};
use bramble_cluster::{ClusterState, Digest, ImageName, Service};
use bramble_compose::deploy::is_same_tag;
use bramble_images::Credentials;

use super::stored;
use crate::{Control, images::resolve, lookup};

/// Adds digests to the request's images, and returns a layout that has them and the warnings. An
/// error is a service's name and the reason.
pub(super) async fn pin(
    control: &Control,
    stack: &str,
    request: &mut LayoutRequest,
    credentials: Option<&Credentials>,
) -> Result<Layout, (String, String)> {
    let (state, mut layout) = (control.cluster.state(), Layout::default());
    let (mode, history) =
        (request.resolve_image, stored::history(control, stack).unwrap_or_default());
    for service in &mut request.services {
        let (name, image) = (&service.name, &mut service.task_template.container_spec.image);
        let policy = request.pull_policies.get(name).copied().unwrap_or_default();
        if mode != Some(ResolveImage::Always) {
            require_current(&state, stack, name, image).map_err(|reason| (name.clone(), reason))?;
        }
        if policy == PullPolicy::Build || image.contains('@') {
            continue;
        }
        let deployed = state
            .service_by_name(name)
            .filter(|it| is_same_tag(&it.spec.task.container.image.name, image));
        let mut digest = choose(control, image, deployed, (mode, policy))
            .await
            .map_err(|reason| (name.clone(), reason))?;
        if let Some(deployed) = deployed.filter(|_| mode.is_none())
            && let Some(running) = deployed.spec.task.container.image.digest
            && rolled_back(&history, name).next().is_some()
        {
            let login =
                credentials.cloned().or_else(|| Credentials::read(&deployed.spec.registry_login));
            let next = match digest {
                Some(digest) => digest,
                None => resolve::of(control, image, login).await.map_or(running, |it| it.digest),
            };
            if next != running && rolled_back(&history, name).any(|it| it == next.to_string()) {
                digest = Some(running);
                layout.warnings.push(format!(
                    "{name}: keeps its image, because the current version of {image} was rolled \
                     back: install it with `--resolve-image always`"
                ));
            }
        }
        if deployed.is_none()
            && rolled_back(&history, name).next().is_some()
            && let Ok(next) = resolve::of(control, image, credentials.cloned()).await
            && rolled_back(&history, name).any(|it| it == next.digest.to_string())
        {
            layout.warnings.push(format!("{name}: this version of {image} was rolled back before; only `bramble stack update` tries it on a checkpoint"));
        }
        if let Some((digest, parsed)) = digest.zip(image.parse::<ImageName>().ok()) {
            // A name with a digest gets no default tag, and another name would restart the tasks.
            *image = format!("{}@{digest}", parsed.familiar());
            layout.images.insert(name.clone(), image.clone());
        }
    }
    Ok(layout)
}

/// An update changes only the stored files, so the administrator's own copy may name an earlier
/// version.
fn require_current(
    state: &ClusterState,
    stack: &str,
    service: &str,
    image: &str,
) -> Result<(), String> {
    let replaced = state.stacks().get(stack).and_then(|stack| stack.updates.replaced.get(service));
    let Some((replaced, service)) = replaced.zip(state.service_by_name(service)) else {
        return Ok(());
    };
    let (running, tag) =
        (&service.spec.task.container.image.name, image.split('@').next().unwrap_or(image));
    if is_same_tag(running, tag) || !replaced.iter().any(|old| is_same_tag(old, tag)) {
        return Ok(());
    }
    Err(format!(
        "an update has replaced {tag} with {running}, which may have migrated the data: change the file to {running}, run `bramble stack rollback {stack} --with-data`, or downgrade only the image with `--resolve-image always`"
    ))
}

/// The digest for a tag; `None` to resolve it. `deployed` is the service, if it already has that tag.
async fn choose(
    control: &Control,
    tag: &str,
    deployed: Option<&Service>,
    (mode, policy): (Option<ResolveImage>, PullPolicy),
) -> Result<Option<Digest>, String> {
    let running = deployed.and_then(|service| service.spec.task.container.image.digest);
    match (mode, policy) {
        (Some(ResolveImage::Changed | ResolveImage::Never), _) if running.is_some() => {
            return Ok(running);
        }
        (Some(ResolveImage::Never), _) | (_, PullPolicy::Never) => {}
        (Some(ResolveImage::Always), _) | (_, PullPolicy::Always | PullPolicy::Build) => {
            return Ok(None);
        }
        (_, PullPolicy::Missing) => {}
    }
    let state = control.cluster.state();
    let local = lookup::image(&state, tag).ok();
    if resolve::overrides_registry(control, local, tag).await {
        return Ok(None);
    }
    // A copy that was pulled before the last deployment may be older than the running one.
    let is_newer =
        |named_at| running.is_none() || deployed.is_some_and(|it| named_at > it.updated_at);
    let digest =
        local.filter(|image| is_newer(image.named_at)).map(|image| image.digest).or(running);
    if digest.is_none() && policy == PullPolicy::Never {
        return Err(format!(
            "no node has {tag}, and its pull_policy is never: pull or load it first"
        ));
    }
    Ok(digest)
}

/// Whether a digest was rolled back, or came with a revision that failed.
pub(super) fn was_rejected(history: &[Revision], service: &str, digest: &str) -> bool {
    let has =
        |revision: &Revision| revision.images.get(service).is_some_and(|it| it.ends_with(digest));
    rolled_back(history, service).any(|it| it == digest)
        || history
            .windows(2)
            .any(|pair| pair[1].outcome == Outcome::Failed && has(&pair[1]) && !has(&pair[0]))
}

/// The digests of a service that a rollback has replaced.
fn rolled_back<'a>(history: &'a [Revision], service: &'a str) -> impl Iterator<Item = &'a str> {
    let digest =
        move |revision: &'a Revision| Some(revision.images.get(service)?.split_once('@')?.1);
    let rollbacks = history.windows(2).filter(|pair| pair[1].restores.is_some());
    rollbacks.filter_map(move |pair| digest(&pair[0]).filter(|old| Some(*old) != digest(&pair[1])))
}

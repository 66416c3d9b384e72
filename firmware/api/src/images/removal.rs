//! Removing images: `docker image rm` and `docker image prune`, from all boards that have them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, Method, Request, header},
};
use bramble_cluster::{ClusterState, Digest, ImageName, NodeId, chain};
use bramble_control::{Control, ControlError, membership::MembershipState};
use bramble_engine::Event;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    known::{HELD, KnownImage, find, known},
    selection::Selection,
};
use crate::{
    body,
    error::ApiError,
    forward, leader,
    parameters::{Parameters, flag},
    routes::Right,
};

/// Where the leader says what services need.
pub(super) const NEEDED: &str = "/bramble/images/needed";
/// Digits of an id, as Docker's messages have it.
const ID_DIGITS: usize = 12;

/// What a board does with an image that it holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Order {
    pub(super) digest: String,
    /// A name in full that it gets.
    pub(super) tag: Option<String>,
    /// Names in full that it loses.
    pub(super) names: BTreeSet<String>,
    /// Whether the image itself goes.
    pub(super) is_removed: bool,
}

/// `DELETE /images/{name}`. An image that has no parents leaves none behind: `noprune` changes nothing.
pub(super) async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Json<Vec<Value>>, ApiError> {
    let images = known(&control, &parameters).await;
    let image = find(&images, &control.node.network_map(), &name)?;
    let order = plan(image, &name, flag(&parameters, "force"))?;
    carry_out(&control, image, &order).await?;
    Ok(Json(order.words()))
}

/// `POST /images/prune`
pub(super) async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let images = known(&control, &parameters).await;
    let now = (control.cluster.now)();
    let selection = Selection::parse(&parameters, &images, &control.node.network_map(), now)?;
    // Docker's client says `dangling=false` for `--all`: those with a tag are meant, too.
    let is_all = selection.is_dangling() == Some(false);
    let needed = needed_by_services(&control).await?;
    let is_unused = |known: &&KnownImage| {
        known.users.is_empty()
            && !needed.contains(&known.image.digest)
            && (is_all || known.tags().count() == 0)
            && selection.fits(known)
    };
    let (mut deleted, mut reclaimed) = (Vec::new(), 0);
    for image in images.iter().filter(is_unused) {
        let names = image.image.names.iter().cloned().collect();
        let digest = image.image.digest.clone();
        let order = Order { digest, names, is_removed: true, tag: None };
        reclaimed += carry_out(&control, image, &order).await?;
        deleted.extend(order.words());
    }
    let deleted = if deleted.is_empty() { Value::Null } else { deleted.into() };
    Ok(Json(json!({"ImagesDeleted": deleted, "SpaceReclaimed": reclaimed})))
}

/// `GET /bramble/images/needed`: the digests of images that services run, would run if they had tasks,
/// or would go back to.
pub(super) async fn needed(State(control): State<Arc<Control>>) -> Json<BTreeSet<String>> {
    Json(of_services(&control.cluster.state()))
}

async fn needed_by_services(control: &Control) -> Result<BTreeSet<String>, ControlError> {
    if control.membership.state() != MembershipState::Member {
        return Ok(BTreeSet::new());
    }
    match leader::ask(control, Right::Read, Method::GET, NEEDED, Body::empty()).await? {
        Some(answer) => {
            serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error))
        }
        None => Ok(of_services(&control.cluster.state())),
    }
}

fn of_services(state: &ClusterState) -> BTreeSet<String> {
    let services = state.services().values();
    let specs =
        services.flat_map(|it| std::iter::once(&it.spec).chain(it.previous_spec.as_deref()));
    let specs: Vec<_> = specs.collect();
    let contents = specs.iter().flat_map(|spec| spec.task.content_images());
    let references = specs.iter().map(|spec| &spec.task.container.image);
    // A pinned image counts even before its node has reported it to the cluster.
    let digests = references.filter_map(|it| it.digest.or_else(|| Some(state.image(it)?.digest)));
    digests.chain(contents).map(|digest| digest.to_string()).collect()
}

/// `POST /bramble/images`: this board does as another one was asked to. Answers how many bytes that freed.
pub(super) async fn obey(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<u64>, ApiError> {
    let order: Order = body::read(body::json(&headers, body).await?)?;
    act_here(&control, &order).await.map(Json).map_err(ApiError)
}

/// What removing an image by this name means, in Docker's way and, if it must not be, in its words.
fn plan(known: &KnownImage, name: &str, is_forced: bool) -> Result<Order, ControlError> {
    let digest = known.image.digest.clone();
    let id = short(&digest);
    let tags: BTreeSet<String> = known.tags().cloned().collect();
    let meant = name.parse::<ImageName>().ok().filter(|name| name.digest().is_none());
    let meant = meant.map(|name| name.full()).filter(|name| tags.contains(name));
    let user = known.users.iter().max_by_key(|user| user.is_running);
    if let Some(tag) = meant {
        if tags.len() > 1 {
            return Ok(Order { digest, names: BTreeSet::from([tag]), ..Order::default() });
        }
        if let (Some(user), false) = (user, is_forced) {
            return Err(ControlError::Conflict(format!(
                "conflict: unable to remove repository reference {name:?} (must force) - container {} \
                 is using its referenced image {id}",
                short(&user.id)
            )));
        }
        // What runs goes on with its image; that has no name any more, and goes after it.
        let is_removed = !known.users.iter().any(|user| user.is_running);
        return Ok(Order { digest, names: tags, is_removed, tag: None });
    }
    if let Some(user) = user.filter(|user| user.is_running || !is_forced) {
        let (must, state) = match user.is_running {
            true => ("cannot be forced", "running"),
            false => ("must be forced", "stopped"),
        };
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {id} ({must}) - image is being used by {state} container {}",
            short(&user.id)
        )));
    }
    if tags.len() > 1 && !is_forced {
        return Err(ControlError::Conflict(format!(
            "conflict: unable to delete {id} (must be forced) - image is referenced in multiple \
             repositories"
        )));
    }
    let names = known.image.names.iter().cloned().collect();
    Ok(Order { digest, names, is_removed: true, tag: None })
}

/// The beginning of an id.
fn short(id: &str) -> String {
    id.strip_prefix("sha256:").unwrap_or(id).chars().take(ID_DIGITS).collect()
}

impl Order {
    /// What Docker says of it.
    fn words(&self) -> Vec<Value> {
        let familiar = |name: &String| {
            let parsed = name.parse::<ImageName>();
            let name = parsed.map_or_else(|_| name.clone(), |name| name.familiar());
            json!({"Untagged": name})
        };
        let tags = self.names.iter().filter(|name| super::known::is_tagged(name));
        let deleted = self.is_removed.then(|| json!({"Deleted": self.digest}));
        tags.map(familiar).chain(deleted).collect()
    }
}

/// Has every board that holds the image do it; how many bytes that freed.
pub(super) async fn carry_out(
    control: &Control,
    image: &KnownImage,
    order: &Order,
) -> Result<u64, ControlError> {
    let mut freed = 0;
    for holder in &image.holders {
        freed += match *holder == control.cluster.node {
            true => act_here(control, order).await?,
            false => act_there(control, *holder, order).await?,
        };
    }
    Ok(freed)
}

async fn act_here(control: &Control, order: &Order) -> Result<u64, ControlError> {
    let digest: Digest = order.digest.parse().map_err(|error| ControlError::internal(&error))?;
    if let Some(tag) = &order.tag {
        let name = tag.parse().map_err(|error| ControlError::BadRequest(chain(&error)))?;
        let tagged = control.images.tag(digest, name).await;
        tagged.map_err(|error| ControlError::internal(&error))?;
    }
    let before = control.images.usage().await.total();
    let dropped = control.images.give_up(digest, &order.names, order.is_removed).await;
    dropped.map_err(|error| ControlError::internal(&error))?;
    tell(control, order);
    control.node.images_listed().await;
    Ok(before.saturating_sub(control.images.usage().await.total()))
}

/// Tells those who follow this board's events.
fn tell(control: &Control, order: &Order) {
    let event = |action: &str, name: &str| {
        let parsed = name.parse::<ImageName>();
        let name = parsed.map_or_else(|_| name.to_owned(), |name| name.familiar());
        let attributes = BTreeMap::from([("name".to_owned(), name)]);
        control.engine.tell(Event::new("image", action, &order.digest, attributes));
    };
    order.tag.iter().for_each(|name| event("tag", name));
    order.names.iter().for_each(|name| event("untag", name));
    if order.is_removed {
        event("delete", &order.digest);
    }
}

async fn act_there(control: &Control, holder: NodeId, order: &Order) -> Result<u64, ControlError> {
    let body = serde_json::to_vec(order).map_err(|error| ControlError::internal(&error))?;
    let request = Request::post(HELD).header(header::CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(body)).map_err(|error| ControlError::internal(&error))?;
    let answer = forward::to(control, holder, request).await?;
    let status = answer.status();
    let answer = axum::body::to_bytes(answer.into_body(), bramble_control::peer::JSON_BYTES).await;
    let answer = answer.map_err(|error| ControlError::internal(&error))?;
    if status.is_success() {
        return serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error));
    }
    Err(ControlError::Refused { status, message: String::from_utf8_lossy(&answer).into_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::held::{HeldImage, User};

    fn image(names: &[&str], users: &[bool]) -> KnownImage {
        let image = HeldImage {
            digest: Digest::from_bytes([1; 32]).to_string(),
            names: names.iter().map(ToString::to_string).collect(),
            ..HeldImage::default()
        };
        let user =
            |is_running: &bool| User { id: "task12345678910".to_owned(), is_running: *is_running };
        let users = users.iter().map(user).collect();
        KnownImage { image, users, ..KnownImage::default() }
    }

    fn refusal(image: &KnownImage, name: &str, is_forced: bool) -> String {
        plan(image, name, is_forced).expect_err("it is in use").to_string()
    }

    #[test]
    fn a_name_goes_and_with_the_last_the_image() {
        let (one, two) = ("docker.io/library/a:1", "docker.io/library/b:1");
        let image = |users: &[bool]| image(&[one, two, "docker.io/library/a"], users);
        let order = plan(&image(&[true]), "a:1", false).expect("another name stays");
        assert_eq!((order.is_removed, order.words()), (false, vec![json!({"Untagged": "a:1"})]));
        let refused = refusal(&image(&[]), "010101010101", false);
        assert!(
            refused.ends_with("(must be forced) - image is referenced in multiple repositories")
        );
        let order = plan(&image(&[]), "010101010101", true).expect("it is forced");
        assert_eq!(order.words().len(), 3, "{order:?}");
    }

    #[test]
    fn what_containers_stand_on_is_refused_in_dockers_words() {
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
        assert!(plan(&stopped, "0101010101", true).expect("it is forced").is_removed);
        assert!(!plan(&running, "a", true).expect("its name goes").is_removed);
    }
}

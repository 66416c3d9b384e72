//! Adds the nearest existing names to the error for a missing object.
//!
//! Docker clients match the API's messages, so the CLI adds the suggestion. The messages have
//! Docker's forms in every release: `KIND NAME not found` and `no such KIND: NAME`.

use std::time::Duration;

use anyhow::{Error, anyhow};
use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::timeout;

use super::spelling::nearest;
use crate::api::{Client, Query};

/// How long a suggestion may delay the error.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A kind of object, the route that lists it, and JSON pointers to the list and to an item's names.
const LISTS: &[(&str, &str, &str, &[&str])] = &[
    ("stack", "/bramble/stacks", "", &["/Name"]),
    ("service", "/services", "", &["/Spec/Name", "/Spec/Labels/bramble.container-name"]),
    ("node", "/nodes", "", &["/Description/Hostname"]),
    ("volume", "/bramble/volumes?all=1", "", &["/Name"]),
    ("network", "/networks", "", &["/Name"]),
    ("secret", "/secrets", "", &["/Spec/Name"]),
    ("config", "/configs", "", &["/Spec/Name"]),
    ("image", "/images/json", "", &["/RepoTags"]),
    ("container", "/containers/json", "", &["/Names"]),
    ("route", "/bramble/ingress", "/Routes", &["/Host"]),
    ("certificate", "/bramble/ingress", "/Routes", &["/Host"]),
    ("disk", "/bramble/disks", "/Disks", &["/Name"]),
    ("credential", "/bramble/accesses", "", &["/name"]),
];

/// Returns the error with a suggestion, or unchanged if there is none.
pub(super) async fn add(client: &Client, error: Error) -> Error {
    let message = error.root_cause().to_string();
    let Some((kinds, name)) = missing(&message) else { return error };
    if kinds == "stack"
        && let Some(services) = names(client, "/services", "", &["/Spec/Name"]).await
        && services.iter().any(|service| service == name)
    {
        return anyhow!(
            "{error:#}\n`{name}` is a service: use a command such as `bramble service restart {name}`"
        );
    }
    let mut kinds = Vec::from_iter(kinds.split([' ', ',']));
    let is_slot = |(_, slot): &(&str, &str)| kinds.contains(&"task") && slot.parse::<u32>().is_ok();
    let stem = name.rsplit_once('.').filter(is_slot).map_or(name, |(service, _)| service);
    let slot = &name[stem.len()..];
    if !slot.is_empty() {
        kinds = vec!["service"];
    }
    let lists = LISTS.iter().filter(|(kind, ..)| kinds.contains(kind));
    let lists = lists.map(|(_, route, list, keys)| {
        // Only the commands that take several kinds of object accept a `container_name`.
        names(client, route, list, if kinds.contains(&"or") { keys } else { &keys[..1] })
    });
    let names = Vec::from_iter(join_all(lists).await.into_iter().flatten().flatten());
    let nearest = nearest(stem, names.iter().map(String::as_str));
    if nearest.is_empty() || nearest.contains(&stem) {
        return error;
    }
    let quoted = Vec::from_iter(nearest.iter().map(|it| format!("`{}{slot}`", it.escape_debug())));
    anyhow!("{error:#}\nDid you mean {}?", quoted.join(" or "))
}

/// The kinds and the name of the object that a message reports as missing.
fn missing(message: &str) -> Option<(&str, &str)> {
    if let Some(before) = message.strip_suffix(": no such volume") {
        return Some(("volume", before.rsplit(' ').next()?));
    }
    if let Some((_, rest)) =
        message.split_once("no such ").or_else(|| message.split_once("No such "))
    {
        // The nodes that did not answer may follow the name.
        let mut parts = rest.split("; node").next()?.split(": ");
        return Some((parts.next()?.split(" on ").next()?, parts.next()?));
    }
    message.split_once(" not found")?.0.rsplit(": ").next()?.rsplit_once(' ')
}

async fn names(client: &Client, route: &str, list: &str, keys: &[&str]) -> Option<Vec<String>> {
    let response: Value = timeout(TIMEOUT, client.get(route, &Query::new())).await.ok()?.ok()?;
    let items = response.pointer(list)?.as_array()?.iter();
    let mut names = Vec::new();
    for value in items.flat_map(|item| keys.iter().filter_map(|key| item.pointer(key))) {
        names.extend(value.as_str().map(str::to_owned));
        // Docker lists the names of a container with a leading slash.
        let several = value.as_array().into_iter().flatten().filter_map(Value::as_str);
        names.extend(several.map(|name| name.trim_start_matches('/').to_owned()));
    }
    Some(names)
}

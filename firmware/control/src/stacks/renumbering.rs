//! Replaces the addresses of a former LAN, in one log entry. Runs on the leader.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::{
    renumbering::{AddressChange, Renumbering, RenumberingRequest},
    stack::StackSpec,
};
use bramble_cluster::{
    ClusterState, Command, Content, Entry, Feature, ServiceId, ServiceSpec, Stack, StackDeployment,
};
use bramble_planner::{
    renumbering::{self, AddressMap, Plan},
    revision::closing_command,
    volumes::options::unapplied,
};
use serde_json::Value;

use super::stored;
use crate::{Control, ControlError, swarm::check_floating_ip};

/// Plans a renumbering and, unless `is_dry_run`, applies it. A refusal changes nothing.
pub async fn renumber(
    control: &Control,
    request: RenumberingRequest,
    is_dry_run: bool,
) -> Result<Renumbering, ControlError> {
    let state = control.cluster.state();
    let mut map = AddressMap::observed(&state);
    for text in &request.map {
        map.insert(text).map_err(ControlError::BadRequest)?;
    }
    let Plan { changes, mut commands, services } = renumbering::plan(&state, &map);
    let changes = changes.into_iter();
    let changes = Vec::from_iter(changes.map(|change| AddressChange {
        holder: change.holder,
        old: change.old,
        new: change.new,
    }));
    if request.confirmed.is_some_and(|confirmed| confirmed != changes) {
        let message = "the addresses have changed since the preview; nothing was changed";
        return Err(ControlError::Conflict(message.to_owned()));
    }
    if commands.iter().any(|command| matches!(command, Command::RenumberNetwork(..))) {
        state.require(Feature::Renumbering)?;
    }
    let unchanged_volumes = services.iter().filter_map(|(_, spec)| unapplied(&state, spec));
    let mut warnings = Vec::from_iter(unchanged_volumes);
    warnings.extend(request.map.iter().filter_map(|text| unused_warning(&state, text)));
    let now = (control.cluster.now)();
    let mut stacks = BTreeMap::<&str, Vec<(ServiceId, ServiceSpec)>>::new();
    for (id, spec) in services {
        match spec.stack().and_then(|name| state.stacks().get(name)) {
            Some(stack) => stacks.entry(&stack.name).or_default().push((id, spec)),
            None => {
                let version = state.service(id).map(|service| service.version).unwrap_or_default();
                commands.push(Command::UpdateService { id, version, spec: Box::new(spec) });
            }
        }
    }
    for stack in state.stacks().values() {
        let Some(services) = stacks.remove(stack.name.as_str()) else { continue };
        commands.extend(closing_command(&state, &stack.name, now));
        commands.push(deployment(&state, stack, services, &map));
        warnings.push(format!(
            "stack {0} gets a new revision: replace your own copy of its files with `bramble stack \
             export {0}`",
            stack.name
        ));
    }
    check(&state, Entry { at: now, commands: commands.clone() })?;
    if !is_dry_run && !commands.is_empty() {
        control.cluster.change_all(commands).await?;
    }
    Ok(Renumbering { changes, warnings })
}

/// A mapping that matches nothing is probably mistyped.
fn unused_warning(state: &ClusterState, mapping: &str) -> Option<String> {
    let mut map = AddressMap::default();
    map.insert(mapping).ok()?;
    let is_unused = renumbering::plan(state, &map).changes.is_empty();
    is_unused.then(|| format!("no stored address matches {mapping}"))
}

/// The commands of an entry succeed or fail one by one, so all of them are tried on a copy first.
fn check(state: &ClusterState, entry: Entry) -> Result<(), ControlError> {
    let mut after = state.clone();
    if let Some(rejection) = after.apply(&entry).into_iter().find_map(Result::err) {
        return Err(ControlError::Conflict(format!(
            "{rejection}; nothing was changed, and --map OLD=NEW selects other addresses"
        )));
    }
    let floating_ip = |state: &ClusterState| state.cluster()?.spec.floating_ip;
    let new = floating_ip(&after).filter(|new| Some(*new) != floating_ip(state));
    new.map_or(Ok(()), |address| check_floating_ip(state, address))
}

/// Changes the running services, and stores the files of the current revision with the same changes.
fn deployment(
    state: &ClusterState,
    stack: &Stack,
    services: Vec<(ServiceId, ServiceSpec)>,
    map: &AddressMap,
) -> Command {
    let stored = stack.revisions.last().and_then(|revision| stored::decode(revision).ok());
    Command::DeployStack(Box::new(StackDeployment {
        name: stack.name.clone(),
        planned_at: state.version(),
        services,
        retired_networks: stack.retired_networks.clone(),
        content: stored.and_then(|spec| rewritten(spec, map)).unwrap_or_default(),
        ..StackDeployment::default()
    }))
}

/// Secrets, configs and mounted files are base64, and so stay as they are.
fn rewritten(mut spec: StackSpec, map: &AddressMap) -> Option<Content> {
    for (path, encoded) in &mut spec.sources.files {
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_definition = name.starts_with(".env")
            || [".env", ".yaml", ".yml"].iter().any(|suffix| name.ends_with(suffix))
            || spec.sources.env_files.contains(path);
        let bytes = BASE64_STANDARD.decode(&*encoded).ok();
        if let Some(mut text) = bytes.and_then(|bytes| String::from_utf8(bytes).ok())
            && is_definition
            && !spec.tree.entries.contains_key(path)
            && !map.rewrite(&mut text).is_empty()
        {
            *encoded = BASE64_STANDARD.encode(text);
        }
    }
    let mut json = serde_json::to_value(&spec).ok()?;
    rewrite_strings(&mut json, map);
    // A deployment compares revisions byte by byte, so the order of the fields matters.
    let spec: StackSpec = serde_json::from_value(json).ok()?;
    Some(serde_json::to_vec(&spec).ok()?.into())
}

fn rewrite_strings(value: &mut Value, map: &AddressMap) {
    match value {
        Value::String(text) => drop(map.rewrite(text)),
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite_strings(item, map)),
        Value::Object(fields) => fields.values_mut().for_each(|field| rewrite_strings(field, map)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

//! What leads from the objects of a stack to a stack that runs: requests to the API. The command line makes
//! them from afar, and a board that was sent a Compose file makes them itself.

use std::collections::{BTreeMap, BTreeSet};

use bramble_compose::{
    ComposeError,
    stack::{Change, Existing, STACK_LABEL, Stack, Step, changes, remarks},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{document::Comparison, escape, service::ServiceSpec};

/// A way to a board's API.
pub trait Requests: Sync {
    /// Why a request has no answer, or another one than was hoped for.
    type Error: From<ComposeError> + std::fmt::Display + Send;

    /// Sends a request and reads the answer; `null` is no body.
    fn ask(
        &self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> impl Future<Output = Result<Value, Self::Error>> + Send;

    /// Whether the board has answered, and said no.
    fn is_refusal(error: &Self::Error) -> bool;

    /// Whether the response had status 404.
    fn is_not_found(error: &Self::Error) -> bool;
}

/// What a deployment would change, and what a person should know of what stays.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preview {
    /// An object each.
    pub changes: Vec<Change>,
    /// Sentences.
    pub remarks: Vec<String>,
}

/// How many services each stack has.
pub async fn stacks<R: Requests>(board: &R) -> Result<BTreeMap<String, usize>, R::Error> {
    let mut stacks = BTreeMap::new();
    for service in list(board, "services", STACK_LABEL).await? {
        if let Some(name) = service["Spec"]["Labels"][STACK_LABEL].as_str() {
            *stacks.entry(name.to_owned()).or_default() += 1;
        }
    }
    Ok(stacks)
}

/// What bears a stack's label.
pub async fn existing<R: Requests>(board: &R, name: &str) -> Result<Existing, R::Error> {
    let label = format!("{STACK_LABEL}={name}");
    Ok(Existing {
        networks: list(board, "networks", &label).await?,
        secrets: list(board, "secrets", &label).await?,
        configs: list(board, "configs", &label).await?,
        services: list(board, "services", &label).await?,
    })
}

async fn list<R: Requests>(board: &R, kind: &str, label: &str) -> Result<Vec<Value>, R::Error> {
    let filters = json!({"label": {label: true}}).to_string();
    let path = format!("/{kind}?filters={}", escape(&filters));
    Ok(entries(board.ask("GET", &path, &Value::Null).await?))
}

fn entries(answer: Value) -> Vec<Value> {
    if let Value::Array(entries) = answer { entries } else { Vec::new() }
}

/// Sends one request of a plan.
pub async fn take<R: Requests>(board: &R, step: &Step) -> Result<(), R::Error> {
    let mut path = step.path.clone();
    if let (Some(name), Some((update, _))) = (&step.service, step.path.split_once("?version=")) {
        // New content of a secret or a config has changed the service since it was read.
        let now = board.ask("GET", &format!("/services/{name}"), &Value::Null).await?;
        path = format!("{update}?version={}", now["Version"]["Index"]);
    }
    board.ask(step.method, &path, &step.body).await.map(drop)
}

/// All that a deployment would change. Refuses what the cluster would refuse.
pub async fn preview<R: Requests>(
    board: &R,
    stack: &Stack,
    existing: &Existing,
    prunes: bool,
) -> Result<Preview, R::Error> {
    let mut remarks = remarks(stack, existing, prunes);
    let (mut wanted_stack, mut existing) = (stack.clone(), existing.clone());
    let networks = entries(board.ask("GET", "/networks", &Value::Null).await?);
    let names = networks.iter().filter_map(|it| Some((it["Id"].as_str()?, it["Name"].as_str()?)));
    let names: BTreeMap<&str, &str> = names.collect();
    for wanted in &mut wanted_stack.services {
        let is_it = |known: &&mut Value| known["Spec"]["Name"] == wanted["Name"];
        let Some(known) = existing.services.iter_mut().find(is_it) else {
            understood(stack, wanted, None)?;
            continue;
        };
        let (old, mut new) = complete(stack, &known["Spec"], wanted)?;
        known["Spec"] = old;
        pin_image(board, &known["Spec"], &mut new).await;
        *wanted = new;
        for spec in [&mut known["Spec"], wanted] {
            name_networks(spec, &names);
        }
    }
    let mut same = BTreeSet::new();
    for secret in &stack.secrets {
        let name = secret["Name"].as_str().unwrap_or_default();
        let is_there = existing.secrets.iter().any(|known| known["Spec"]["Name"] == name);
        if is_there && is_same_secret(board, name, secret, &mut remarks).await? {
            same.insert(name.to_owned());
        }
    }
    let changes = changes(&wanted_stack, &existing, &same, prunes);
    Ok(Preview { changes, remarks })
}

/// A service as it is and as it is wanted, both as a board would write them.
fn complete(stack: &Stack, known: &Value, wanted: &Value) -> Result<(Value, Value), ComposeError> {
    let known: ServiceSpec = read(stack, known)?;
    let name = known.name.clone();
    let refuse = |error: &dyn std::fmt::Display| stack.refuse(&name, error.to_string());
    let known = known.into_cluster(None).map_err(|error| refuse(&error))?;
    let wanted = understood(stack, wanted, Some(&known))?;
    let write = |spec| {
        serde_json::to_value(ServiceSpec::from_cluster(spec)).map_err(|error| refuse(&error))
    };
    Ok((write(&known)?, write(&wanted)?))
}

/// A service as a board understands it; refused as the board would refuse it.
fn understood(
    stack: &Stack,
    wanted: &Value,
    known: Option<&bramble_cluster::ServiceSpec>,
) -> Result<bramble_cluster::ServiceSpec, ComposeError> {
    let mut wanted: ServiceSpec = read(stack, wanted)?;
    let name = wanted.name.clone();
    if let Some(known) = known {
        // A deployment starts nothing anew that is the same.
        wanted.task_template.force_update = known.task.force_update;
    }
    let refuse = |error: &dyn std::fmt::Display| stack.refuse(&name, error.to_string());
    let spec = wanted.into_cluster(known).map_err(|error| refuse(&error))?;
    bramble_cluster::validate::service_spec(&spec).map_err(|error| refuse(&error))?;
    Ok(spec)
}

fn read<T: DeserializeOwned>(stack: &Stack, spec: &Value) -> Result<T, ComposeError> {
    let name = spec["Name"].as_str().unwrap_or_default();
    serde_json::from_value(spec.clone()).map_err(|error| stack.refuse(name, error.to_string()))
}

/// Gives an image the digest that its name has now. If nobody knows it, it stays what it is.
async fn pin_image<R: Requests>(board: &R, known: &Value, wanted: &mut Value) {
    const IMAGE: &str = "/TaskTemplate/ContainerSpec/Image";
    let text = |spec: &Value| spec.pointer(IMAGE).and_then(Value::as_str).map(str::to_owned);
    let (Some(old), Some(name)) = (text(known), text(wanted)) else { return };
    let is_same_name = old.split('@').next() == Some(name.as_str());
    if !is_same_name {
        return;
    }
    let path = format!("/distribution/{}/json", escape(&name));
    let found = board.ask("GET", &path, &Value::Null).await.ok();
    let digest = found.as_ref().and_then(|it| it["Descriptor"]["digest"].as_str());
    let pinned = digest.map_or(old, |digest| format!("{name}@{digest}"));
    if let Some(image) = wanted.pointer_mut(IMAGE) {
        *image = pinned.into();
    }
}

/// People know networks by their names.
fn name_networks(spec: &mut Value, names: &BTreeMap<&str, &str>) {
    let networks = spec.pointer_mut("/TaskTemplate/Networks").and_then(Value::as_array_mut);
    for network in networks.into_iter().flatten() {
        if let Some(name) = network["Target"].as_str().and_then(|id| names.get(id)) {
            network["Target"] = (*name).into();
        }
    }
}

/// Whether a secret has in it what is wanted. Who may only look is told so, and no more.
async fn is_same_secret<R: Requests>(
    board: &R,
    name: &str,
    wanted: &Value,
    remarks: &mut Vec<String>,
) -> Result<bool, R::Error> {
    let path = format!("/bramble/secrets/{}/compare", escape(name));
    match board.ask("POST", &path, wanted).await {
        Ok(found) => {
            Ok(serde_json::from_value::<Comparison>(found).is_ok_and(|found| found.is_same))
        }
        Err(error) if R::is_refusal(&error) => {
            remarks.push(format!("cannot determine whether secret {name} would change: {error}"));
            Ok(true)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_board_fills_in_is_no_difference() {
        let wanted = json!({
            "Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"},
            "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"ContainerSpec": {"Image": "whoami", "CapabilityAdd": ["net_admin"]}},
            "UpdateConfig": {"Parallelism": 2},
        });
        let stack = Stack::default();
        let (known, _) = complete(&stack, &wanted, &wanted).expect("sound");
        assert_eq!(known["UpdateConfig"]["FailureAction"], "pause");
        let (old, new) = complete(&stack, &known, &wanted).expect("sound");
        assert_eq!(old, new);
    }
}

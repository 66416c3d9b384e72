//! What leads from the objects that there are to those of a stack: requests to the API, in order.

use serde_json::{Value, json};

use super::Stack;

/// What a stack has already: the lists of the API, of what bears its label.
#[derive(Debug, Clone, Default)]
pub struct Existing {
    /// Networks.
    pub networks: Vec<Value>,
    /// Secrets.
    pub secrets: Vec<Value>,
    /// Configs.
    pub configs: Vec<Value>,
    /// Services.
    pub services: Vec<Value>,
}

impl Existing {
    /// What the stack no longer has, and the kind of each: services, then what they may have used.
    pub(super) fn gone(&self, stack: &Stack) -> Vec<(&'static str, &Value)> {
        let kinds = [
            ("service", &self.services, &stack.services),
            ("secret", &self.secrets, &stack.secrets),
            ("config", &self.configs, &stack.configs),
            ("network", &self.networks, &stack.networks),
        ];
        let gone = kinds.into_iter().flat_map(|(kind, known, wanted)| {
            let is_wanted =
                move |known: &&Value| wanted.iter().any(|it| called(it) == called(known));
            known.iter().filter(move |known| !is_wanted(known)).map(move |known| (kind, known))
        });
        gone.collect()
    }
}

/// An object's name, of one that is wanted or one that is there.
pub(super) fn called(object: &Value) -> &str {
    object.get("Name").unwrap_or_else(|| &object["Spec"]["Name"]).as_str().unwrap_or_default()
}

/// One request.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// What it does, as `docker stack deploy` says it.
    pub text: String,
    /// `POST` or `DELETE`.
    pub method: &'static str,
    /// The path, its query included.
    pub path: String,
    /// What is sent; `null` is nothing.
    pub body: Value,
    /// The id or name of the service that it is about.
    pub service: Option<String>,
}

impl Step {
    fn new(text: String, path: String, body: Value) -> Self {
        Self { text, method: "POST", path, body, service: None }
    }
}

/// Plans a deployment. With `prunes`, what the stack no longer has goes.
pub fn plan(stack: &Stack, existing: &Existing, prunes: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    let gone = if prunes { existing.gone(stack) } else { Vec::new() };
    let (services, others): (Vec<_>, Vec<_>) =
        gone.into_iter().partition(|(kind, _)| *kind == "service");
    for (node, volume) in &stack.adoptions {
        let text = format!("Creating volume {}", called(volume));
        steps.push(Step::new(text, format!("/bramble/volumes?node={node}"), volume.clone()));
    }
    steps.extend(services.into_iter().map(|(kind, object)| remove(kind, object)));
    for network in &stack.networks {
        if !existing.networks.iter().any(|known| known["Name"] == network["Name"]) {
            let text = format!("Creating network {}", name(&network["Name"]));
            steps.push(Step::new(text, "/networks/create".to_owned(), network.clone()));
        }
    }
    for (kind, noun, objects, known) in [
        ("secrets", "secret", &stack.secrets, &existing.secrets),
        ("configs", "config", &stack.configs, &existing.configs),
    ] {
        for object in objects {
            let known = known.iter().find(|known| known["Spec"]["Name"] == object["Name"]);
            let (text, path) = match known {
                Some(known) => (
                    "Updating",
                    format!(
                        "/{kind}/{}/update?version={}",
                        name(&known["ID"]),
                        known["Version"]["Index"]
                    ),
                ),
                None => ("Creating", format!("/{kind}/create")),
            };
            let text = format!("{text} {noun} {}", name(&object["Name"]));
            steps.push(Step::new(text, path, object.clone()));
        }
    }
    for service in &stack.services {
        let called = name(&service["Name"]).to_owned();
        let known = existing.services.iter().find(|known| known["Spec"]["Name"] == service["Name"]);
        let mut step = match known {
            None => Step::new(
                format!("Creating service {called}"),
                "/services/create".to_owned(),
                service.clone(),
            ),
            Some(known) => {
                let id = name(&known["ID"]);
                let mut service = service.clone();
                // Nobody asked for a roll-out of what is the same.
                service["TaskTemplate"]["ForceUpdate"] =
                    known["Spec"]["TaskTemplate"]["ForceUpdate"].clone();
                let path = format!("/services/{id}/update?version={}", known["Version"]["Index"]);
                Step::new(format!("Updating service {called} (id: {id})"), path, service)
            }
        };
        step.service = Some(called);
        steps.push(step);
    }
    // Services that are there still may have used them until now.
    steps.extend(others.into_iter().map(|(kind, object)| remove(kind, object)));
    steps
}

/// Plans the removal of all that a stack has.
pub fn removal(existing: &Existing) -> Vec<Step> {
    let all = existing.gone(&Stack::default());
    all.into_iter().map(|(kind, object)| remove(kind, object)).collect()
}

fn remove(kind: &str, object: &Value) -> Step {
    let id = object.get("ID").or_else(|| object.get("Id")).unwrap_or(&Value::Null);
    let text = format!("Removing {kind} {}", called(object));
    Step { method: "DELETE", ..Step::new(text, format!("/{kind}s/{}", name(id)), json!(null)) }
}

fn name(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

//! What a deployment would change, for a person to read before it does.

use std::{collections::BTreeSet, fmt};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::{
    Existing, Stack,
    fields::{Difference, HIDDEN, differences},
    plan::called,
};

/// What happens to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It is new.
    Create,
    /// It is another than it was.
    Change,
    /// It goes.
    Remove,
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Remove => "remove",
        })
    }
}

/// What a deployment would do to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// What happens to it.
    pub action: Action,
    /// `service`, `network`, `secret`, `config` or `volume`.
    pub kind: &'static str,
    /// Its name in the cluster.
    pub name: String,
    /// What differs, if it is there already.
    pub differences: Vec<Difference>,
}

/// All that a deployment would change, in its order.
///
/// Of a service that is there, `stack` has to have what the cluster would make of it: see
/// `GET /services`. What is in a secret nobody is told, so `same_secrets` names those that would stay
/// what they are.
pub fn changes(
    stack: &Stack,
    existing: &Existing,
    same_secrets: &BTreeSet<String>,
    prunes: bool,
) -> Vec<Change> {
    let mut all = Vec::new();
    let gone = if prunes { existing.gone(stack) } else { Vec::new() };
    let (services, others): (Vec<_>, Vec<_>) =
        gone.into_iter().partition(|(kind, _)| *kind == "service");
    let removal = |(kind, object)| change(Action::Remove, kind, called(object), Vec::new());
    for (_, volume) in &stack.adoptions {
        all.push(change(Action::Create, "volume", called(volume), Vec::new()));
    }
    all.extend(services.into_iter().map(removal));
    for network in &stack.networks {
        if !existing.networks.iter().any(|known| known["Name"] == network["Name"]) {
            all.push(change(Action::Create, "network", called(network), Vec::new()));
        }
    }
    let secrets = (&*stack.secrets, &*existing.secrets);
    let mut renewed = documents("secret", secrets, same_secrets, &mut all);
    let configs = (&*stack.configs, &*existing.configs);
    renewed.extend(documents("config", configs, same_secrets, &mut all));
    for service in &stack.services {
        let name = called(service);
        let Some(known) = existing.services.iter().find(|known| called(known) == name) else {
            all.push(change(Action::Create, "service", name, Vec::new()));
            continue;
        };
        let mut found = differences(&known["Spec"], service);
        let used = renewed.iter().filter(|(kind, name)| uses(service, kind, name));
        found.extend(used.map(|(kind, name)| Difference {
            field: format!("{kind}s"),
            old: name.clone(),
            new: format!("{name} with new content"),
        }));
        if !found.is_empty() {
            all.push(change(Action::Change, "service", name, found));
        }
    }
    all.extend(others.into_iter().map(removal));
    all
}

/// Adds what happens to secrets or configs; answers those that have another content afterwards.
fn documents(
    kind: &'static str,
    (wanted, known): (&[Value], &[Value]),
    same_secrets: &BTreeSet<String>,
    all: &mut Vec<Change>,
) -> BTreeSet<(&'static str, String)> {
    let mut renewed = BTreeSet::new();
    for object in wanted {
        let name = called(object);
        let Some(known) = known.iter().find(|known| called(known) == name) else {
            all.push(change(Action::Create, kind, name, Vec::new()));
            continue;
        };
        let known = &known["Spec"];
        let content = match kind {
            "secret" if same_secrets.contains(name) => None,
            "secret" => Some((HIDDEN.to_owned(), HIDDEN.to_owned())),
            _ => first_difference(&known["Data"], &object["Data"]),
        };
        let labels =
            |of: &Value| json!({"TaskTemplate": {"ContainerSpec": {"Labels": of["Labels"]}}});
        let mut found = differences(&labels(known), &labels(object));
        if let Some((old, new)) = content {
            renewed.insert((kind, name.to_owned()));
            found.push(Difference { field: "content".to_owned(), old, new });
        }
        let driver = |of: &Value| of["Templating"]["Name"].as_str().unwrap_or_default().to_owned();
        let (old, new) = (driver(known), driver(object));
        if old != new {
            found.push(Difference { field: "template_driver".to_owned(), old, new });
        }
        if !found.is_empty() {
            all.push(change(Action::Change, kind, name, found));
        }
    }
    renewed
}

/// What a person should know of what is there already, and stays as it is.
pub fn remarks(stack: &Stack, existing: &Existing, prunes: bool) -> Vec<String> {
    let mut all = Vec::new();
    for (kind, object) in existing.gone(stack).into_iter().filter(|_| !prunes) {
        all.push(format!(
            "{kind} {} is no longer in the Compose files: use --prune to remove it",
            called(object)
        ));
    }
    for wanted in &stack.networks {
        let Some(known) = existing.networks.iter().find(|known| known["Name"] == wanted["Name"])
        else {
            continue;
        };
        let differs = |key: &&str| wanted[*key] != known[*key];
        let mut fields: Vec<&str> = ["Driver", "Internal", "Attachable", "EnableIPv6"]
            .into_iter()
            .filter(differs)
            .collect();
        let pools = |of: &Value| -> Vec<Value> {
            let pools = of["IPAM"]["Config"].as_array().into_iter().flatten();
            pools.map(|pool| pool["Subnet"].clone()).filter(|subnet| !subnet.is_null()).collect()
        };
        let asked = pools(wanted);
        if !asked.is_empty() && asked != pools(known) {
            fields.push("Subnet");
        }
        if !fields.is_empty() {
            all.push(format!(
                "existing network {} differs from the Compose files ({}): remove it and redeploy \
                 to apply the change",
                called(wanted),
                fields.join(", ").to_lowercase()
            ));
        }
    }
    all
}

fn change(action: Action, kind: &'static str, name: &str, differences: Vec<Difference>) -> Change {
    Change { action, kind, name: name.to_owned(), differences }
}

/// Whether a service gets a secret or a config.
fn uses(service: &Value, kind: &str, name: &str) -> bool {
    let (list, key) = match kind {
        "secret" => ("Secrets", "SecretName"),
        _ => ("Configs", "ConfigName"),
    };
    let files = service["TaskTemplate"]["ContainerSpec"][list].as_array();
    files.into_iter().flatten().any(|file| file[key] == name)
}

/// The first line that differs between two texts in base64.
fn first_difference(old: &Value, new: &Value) -> Option<(String, String)> {
    if old == new {
        return None;
    }
    let text = |value: &Value| {
        let bytes = BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default();
        String::from_utf8(bytes).unwrap_or_else(|_| "(binary)".to_owned())
    };
    let (old, new) = (text(old), text(new));
    let (mut before, mut after) = (old.lines(), new.lines());
    for number in 1_usize.. {
        let (one, other) = (before.next(), after.next());
        if one != other {
            let line = |line: Option<&str>| {
                line.map_or_else(String::new, |line| format!("line {number}: {line}"))
            };
            return Some((line(one), line(other)));
        }
        if one.is_none() {
            break;
        }
    }
    Some((format!("{} bytes", old.len()), format!("{} bytes", new.len())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::STACK_LABEL;

    fn config(name: &str, text: &str) -> Value {
        json!({"Name": name, "Labels": {STACK_LABEL: "shop"}, "Data": BASE64_STANDARD.encode(text)})
    }

    fn known(spec: Value) -> Value {
        json!({"ID": "x", "Version": {"Index": 1}, "Spec": spec})
    }

    fn web(replicas: u32) -> Value {
        json!({
            "Name": "shop_web", "Mode": {"Replicated": {"Replicas": replicas}},
            "TaskTemplate": {"ContainerSpec": {
                "Secrets": [{"SecretName": "shop_key", "File": {"Name": "key"}}],
            }},
        })
    }

    fn lines(changes: &[Change]) -> Vec<String> {
        let difference = |it: &Difference| format!(" {}: {} -> {}", it.field, it.old, it.new);
        let line = |it: &Change| {
            let differences: String = it.differences.iter().map(difference).collect();
            format!("{} {} {}{differences}", it.action, it.kind, it.name)
        };
        changes.iter().map(line).collect()
    }

    #[test]
    fn a_preview_names_all_that_a_deployment_would_change_and_shows_no_secret() {
        let stack = Stack {
            name: "shop".to_owned(),
            networks: vec![json!({"Name": "shop_front"}), json!({"Name": "shop_back"})],
            secrets: vec![config("shop_key", "new")],
            configs: vec![config("shop_site", "a\nc")],
            services: vec![web(3), json!({"Name": "shop_db"})],
            ..Stack::default()
        };
        let existing = Existing {
            networks: vec![json!({"Name": "shop_back", "Id": "n", "Internal": true})],
            secrets: vec![known(json!({"Name": "shop_key", "Labels": {STACK_LABEL: "shop"}}))],
            configs: vec![known(config("shop_site", "a\nb")), known(config("shop_old", "x"))],
            services: vec![known(web(2)), known(json!({"Name": "shop_old"}))],
        };
        let none = BTreeSet::new();
        let kept = lines(&changes(&stack, &existing, &none, false));
        let expected = [
            "create network shop_front",
            "change secret shop_key content: (not shown) -> (not shown)",
            "change config shop_site content: line 2: b -> line 2: c",
            "change service shop_web deploy.replicas: 2 -> 3 secrets: shop_key -> shop_key with new content",
            "create service shop_db",
        ];
        assert_eq!(kept, expected);
        let pruned = lines(&changes(&stack, &existing, &none, true));
        assert_eq!(pruned.first().map(String::as_str), Some("remove service shop_old"));
        assert_eq!(pruned.last().map(String::as_str), Some("remove config shop_old"));
        let same = BTreeSet::from(["shop_key".to_owned()]);
        assert!(!lines(&changes(&stack, &existing, &same, false)).concat().contains("shop_key"));
        let remarks = remarks(&stack, &existing, false);
        assert_eq!(remarks.len(), 3, "{remarks:?}");
        assert!(remarks[2].contains("existing network shop_back differs"), "{remarks:?}");
    }
}

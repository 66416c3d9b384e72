//! Describes the changes that a deployment would make.

use std::collections::BTreeSet;

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::{
    network::Ipam,
    secret_or_config::SecretOrConfigSpec,
    service::ServiceSpec,
    stack::{Action, Change, Difference, ObjectKind},
};
use bramble_cluster::SecretOrConfigKind;
use serde_json::json;

use super::{
    Existing, Stack, Step,
    fields::{HIDDEN, differences},
    plan,
};

/// The changes of a deployment, in order.
///
/// The services in `stack` must have the defaults that the cluster fills in. The API never returns
/// the content of a secret, so `changed_secrets` names those whose content differs.
pub(crate) fn changes(
    stack: &Stack,
    existing: &Existing,
    changed_secrets: &BTreeSet<String>,
    prunes: bool,
) -> Vec<Change> {
    let (mut changes, mut updated) = (Vec::new(), BTreeSet::new());
    for step in plan(stack, existing, prunes) {
        let (kind, name) = step.object();
        let (action, differences) = match &step {
            Step::UpdateSecretOrConfig { kind: object_kind, spec, .. } => {
                let Some(old) = existing.secret_or_config(*object_kind, name) else { continue };
                let content = match object_kind {
                    SecretOrConfigKind::Secret => {
                        changed_secrets.contains(name).then(|| (HIDDEN.into(), HIDDEN.into()))
                    }
                    SecretOrConfigKind::Config => first_difference(&old.spec.data, &spec.data),
                };
                updated.extend(content.is_some().then(|| (kind, name.to_owned())));
                (Action::Change, secret_or_config_differences(&old.spec, spec, content))
            }
            Step::UpdateService { spec, .. } => {
                let Some(old) = existing.service(name) else { continue };
                let mut found = differences(&json!(old.spec), &json!(spec));
                let used = updated.iter().filter(|(kind, name)| uses(spec, *kind, name));
                found.extend(used.map(|(kind, name)| Difference {
                    field: format!("{kind}s"),
                    old: name.clone(),
                    new: format!("{name} with new content"),
                }));
                (Action::Change, found)
            }
            Step::Remove { .. } => (Action::Remove, Vec::new()),
            _ => (Action::Create, Vec::new()),
        };
        if action != Action::Change || !differences.is_empty() {
            changes.push(Change { action, kind, name: name.to_owned(), differences });
        }
    }
    changes
}

fn secret_or_config_differences(
    old: &SecretOrConfigSpec,
    new: &SecretOrConfigSpec,
    content: Option<(String, String)>,
) -> Vec<Difference> {
    let labels = |spec: &SecretOrConfigSpec| json!({"TaskTemplate": {"ContainerSpec": {"Labels": spec.labels}}});
    let mut found = differences(&labels(old), &labels(new));
    found.extend(content.map(|(old, new)| Difference { field: "content".to_owned(), old, new }));
    let driver = |spec: &SecretOrConfigSpec| spec.templating.clone().unwrap_or_default().name;
    let (old, new) = (driver(old), driver(new));
    if old != new {
        found.push(Difference { field: "template_driver".to_owned(), old, new });
    }
    found
}

/// Warnings about existing objects that differ from the stack and that a deployment leaves alone.
pub fn remarks(stack: &Stack, existing: &Existing, prunes: bool) -> Vec<String> {
    let mut all = Vec::new();
    for (kind, _, name) in existing.obsolete(stack).into_iter().filter(|_| !prunes) {
        all.push(format!(
            "{kind} {name} is no longer in the Compose files: use --prune to remove it"
        ));
    }
    for new in &stack.networks {
        let Some(old) = existing.network(&new.name) else { continue };
        let subnets = |ipam: &Ipam| -> Vec<String> {
            ipam.config.iter().map(|it| it.subnet.clone()).filter(|it| !it.is_empty()).collect()
        };
        let requested = subnets(&new.ipam);
        let fields = [
            ("driver", new.driver != old.driver),
            ("internal", new.internal != old.internal),
            ("attachable", new.attachable != old.attachable),
            ("enableipv6", new.enable_ipv6.unwrap_or(false) != old.enable_ipv6),
            ("subnet", !requested.is_empty() && requested != subnets(&old.ipam)),
        ];
        let fields: Vec<_> = fields.iter().filter(|it| it.1).map(|it| it.0).collect();
        if !fields.is_empty() {
            all.push(format!(
                "existing network {} differs from the Compose files ({}): remove it and redeploy \
                 to apply the change",
                new.name,
                fields.join(", ")
            ));
        }
    }
    all
}

/// Whether a service mounts a secret or config.
fn uses(service: &ServiceSpec, kind: ObjectKind, name: &str) -> bool {
    let container = &service.task_template.container_spec;
    match kind {
        ObjectKind::Secret => container.secrets.iter().any(|it| it.secret_name == name),
        _ => container.configs.iter().any(|it| it.config_name == name),
    }
}

/// The first line that differs between two texts in base64.
fn first_difference(old: &str, new: &str) -> Option<(String, String)> {
    if old == new {
        return None;
    }
    let text = |data: &str| {
        let text = BASE64_STANDARD.decode(data).ok().and_then(|it| String::from_utf8(it).ok());
        text.unwrap_or_else(|| "(binary)".to_owned())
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
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use super::*;
    use crate::stack::STACK_LABEL;

    fn typed<T: DeserializeOwned>(objects: Vec<Value>) -> Vec<T> {
        serde_json::from_value(objects.into()).expect("valid objects")
    }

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
    fn a_preview_lists_every_change_and_shows_no_secret() {
        let stack = Stack {
            name: "shop".to_owned(),
            networks: typed(vec![json!({"Name": "shop_front"}), json!({"Name": "shop_back"})]),
            secrets: typed(vec![config("shop_key", "new")]),
            configs: typed(vec![config("shop_site", "a\nc")]),
            services: typed(vec![web(3), json!({"Name": "shop_db"})]),
            ..Stack::default()
        };
        let existing = Existing {
            networks: typed(vec![json!({"Name": "shop_back", "Id": "n", "Internal": true})]),
            secrets: typed(vec![known(
                json!({"Name": "shop_key", "Labels": {STACK_LABEL: "shop"}}),
            )]),
            configs: typed(vec![
                known(config("shop_site", "a\nb")),
                known(config("shop_old", "x")),
            ]),
            services: typed(vec![known(web(2)), known(json!({"Name": "shop_old"}))]),
        };
        let changed = BTreeSet::from(["shop_key".to_owned()]);
        let kept = lines(&changes(&stack, &existing, &changed, false));
        let expected = [
            "create network shop_front",
            "change secret shop_key content: (not shown) -> (not shown)",
            "change config shop_site content: line 2: b -> line 2: c",
            "change service shop_web deploy.replicas: 2 -> 3 secrets: shop_key -> shop_key with new content",
            "create service shop_db",
        ];
        assert_eq!(kept, expected);
        let pruned = lines(&changes(&stack, &existing, &changed, true));
        assert_eq!(pruned[kept.len()..], ["remove service shop_old", "remove config shop_old"]);
        let same = BTreeSet::new();
        assert!(!lines(&changes(&stack, &existing, &same, false)).concat().contains("shop_key"));
        let remarks = remarks(&stack, &existing, false);
        assert_eq!(remarks.len(), 3, "{remarks:?}");
        assert!(remarks[2].contains("existing network shop_back differs"), "{remarks:?}");
    }
}

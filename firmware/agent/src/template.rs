//! Expands Docker Swarm's template placeholders in a task spec.

use bramble_cluster::{
    AssignedTask, ContainerNetwork, ContainerSpec, MountKind, NetworkMap, NodeDescription, NodeId,
    Platform, template::Context,
};
use bramble_containers::SpecError;

/// The node properties available to templates.
#[derive(Debug, Clone, Default)]
pub(crate) struct TemplateNode {
    /// The node's ID.
    pub(crate) id: NodeId,
    /// Its host name.
    pub(crate) hostname: String,
    /// Its OS and architecture, such as `linux` and `arm64`.
    pub(crate) platform: Platform,
}

impl TemplateNode {
    /// Extracts them from a node description.
    pub(crate) fn of(id: NodeId, description: &NodeDescription) -> Self {
        let (hostname, platform) = (description.hostname.clone(), description.platform.clone());
        Self { id, hostname, platform }
    }

    /// The facts with the host name that the node has in its cluster.
    pub(crate) fn with_cluster_hostname(&self, map: &NetworkMap) -> Self {
        let hostname = map.nodes.get(&self.id).map_or(&self.hostname, |node| &node.hostname);
        Self { hostname: hostname.clone(), ..self.clone() }
    }
}

/// A task's container spec, with the templates in its environment, hostname and mounts expanded.
pub(crate) fn expand_templates(
    task: &AssignedTask,
    node: &TemplateNode,
) -> Result<ContainerSpec, SpecError> {
    let values = values(task, node);
    let mut spec = task.spec.container.clone();
    expand_field(&values, "hostname", &mut spec.hostname)?;
    let is_on_host = task.spec.network() == ContainerNetwork::Host;
    if is_on_host && spec.hostname.is_empty() && !task.compose_name.is_empty() {
        spec.hostname.clone_from(&node.hostname);
    }
    for (index, entry) in spec.environment.iter_mut().enumerate() {
        expand_field(&values, &format!("environment[{index}]"), entry)?;
    }
    for (index, mount) in spec.mounts.iter_mut().enumerate() {
        match &mut mount.kind {
            MountKind::Bind { source, .. } => {
                expand_field(&values, &format!("mounts[{index}].source"), source)?;
            }
            MountKind::Volume { name, .. } => {
                expand_field(&values, &format!("mounts[{index}].name"), name)?;
            }
            MountKind::Tmpfs { .. } => {}
        }
    }
    Ok(spec)
}

/// The values that the templates of a task have on this node.
pub(crate) fn values(task: &AssignedTask, node: &TemplateNode) -> Context {
    Context {
        service: (task.service, task.service_name.clone()),
        labels: task.service_labels.clone(),
        node: (node.id, node.hostname.clone()),
        platform: node.platform.clone(),
        task: task.id,
        slot: Some(task.slot),
    }
}

fn expand_field(values: &Context, field: &str, text: &mut String) -> Result<(), SpecError> {
    *text = values.expand(text).map_err(|reason| SpecError { field: field.to_owned(), reason })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bramble_cluster::{
        DesiredState, Labels, Mount, Propagation, ServiceId, TaskId, TaskSpec, TaskStatus,
    };

    use super::*;

    fn filled(change: impl FnOnce(&mut ContainerSpec)) -> Result<ContainerSpec, SpecError> {
        let mut spec = TaskSpec::default();
        change(&mut spec.container);
        let task = AssignedTask {
            id: TaskId::from_random(7),
            service: ServiceId::from_random(8),
            service_name: "web".to_owned(),
            slot: bramble_cluster::Slot::Replica(2),
            spec: Arc::new(spec),
            desired: DesiredState::Running,
            status: TaskStatus::default(),
            image_holders: Vec::new(),
            image: None,
            is_withheld: false,
            volumes: Vec::new(),
            attachments: Vec::new(),
            lan_interfaces: Vec::new(),
            registry_login: Default::default(),
            network_of: None,
            allows_slow_start: false,
            container_name: String::new(),
            gate: None,
            compose_name: String::new(),
            has_container_actions: false,
            awaits_start: false,
            service_labels: Default::default(),
        };
        expand_templates(
            &task,
            &TemplateNode { hostname: "shed".to_owned(), ..TemplateNode::default() },
        )
    }

    #[test]
    fn templates_expand_in_environment_hostname_and_mounts() {
        let mount = |kind| Mount { kind, target: "/x".to_owned(), is_read_only: false };
        let name = "data-{{.Task.Slot}}".to_owned();
        let volume = MountKind::Volume {
            name,
            labels: Labels::new(),
            no_copy: false,
            options: Labels::new(),
        };
        let bind = |source: &str| MountKind::Bind {
            source: source.to_owned(),
            propagation: Propagation::Slave,
        };
        let spec = filled(|spec| {
            spec.hostname = "{{.Service.Name}}-{{ .Task.Slot }}".to_owned();
            spec.environment = vec!["A={{.Task.Name}} on {{.Node.Hostname}}".to_owned()];
            spec.mounts = vec![mount(volume), mount(bind("/srv/{{.Service.Name}}"))];
        })
        .unwrap();
        assert_eq!(spec.hostname, "web-2");
        assert_eq!(spec.environment, [format!("A=web.2.{} on shed", TaskId::from_random(7))]);
        assert!(matches!(&spec.mounts[0].kind, MountKind::Volume { name, .. } if name == "data-2"));
        assert_eq!(spec.mounts[1].kind, bind("/srv/web"));
    }

    #[test]
    fn an_invalid_template_error_names_the_field() {
        for (index, text) in ["A={{.Nothing}}", "B={{.Task.ID"].into_iter().enumerate() {
            let error = filled(|spec| {
                spec.environment = vec!["C=1".to_owned(); index];
                spec.environment.push(text.to_owned());
            });
            assert_eq!(error.unwrap_err().field, format!("environment[{index}]"));
        }
    }

    #[test]
    fn arbitrary_input_is_expanded_or_rejected() {
        const FRAGMENTS: [&str; 8] = ["{{", "}}", " ", ".Task.Slot", ".Task", "ä", "}", "{"];
        let values =
            Context { slot: Some(bramble_cluster::Slot::Replica(2)), ..Context::default() };
        for number in 0..FRAGMENTS.len().pow(5) {
            let fragments = (0..5_u32).map(|position| {
                FRAGMENTS[number / FRAGMENTS.len().pow(position) % FRAGMENTS.len()]
            });
            let text: String = fragments.collect();
            let filled = values.expand(&text);
            assert!(
                filled.is_err()
                    || !text.contains("{{.Task.Slot}}")
                    || filled.is_ok_and(|it| it.contains('2'))
            );
        }
    }

    #[test]
    fn expansion_size_is_limited() {
        let values =
            Context { slot: Some(bramble_cluster::Slot::Replica(2)), ..Context::default() };
        let text = "{{secret `a`}}".repeat(1_000);
        let large = |_: &str| Some(Ok("x".repeat(500_000)));
        let error = values.expand_with(&text, large).unwrap_err();
        assert!(error.contains("template exceeds"), "{error}");
    }
}

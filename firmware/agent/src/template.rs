//! Templates in a task's specification: the placeholders that Docker Swarm knows.

use bramble_cluster::{
    AssignedTask, ContainerSpec, MountKind, NodeDescription, NodeId, Platform, Slot,
};
use bramble_containers::SpecError;

/// Bytes of a text with its templates filled in: a few may stand for a large secret each.
const FILLED_BYTES: usize = 4 << 20;

/// What a task may learn of its board through templates.
#[derive(Debug, Clone, Default)]
pub(crate) struct BoardFacts {
    /// The node.
    pub(crate) id: NodeId,
    /// Its host name.
    pub(crate) hostname: String,
    /// Its operating system and architecture, `linux`, `arm64`.
    pub(crate) platform: Platform,
}

impl BoardFacts {
    /// What a board says of itself.
    pub(crate) fn of(id: NodeId, described: &NodeDescription) -> Self {
        let (hostname, platform) = (described.hostname.clone(), described.platform.clone());
        Self { id, hostname, platform }
    }
}

/// The container of a task, with the templates filled in environment, host name and mounts.
pub(crate) fn fill(task: &AssignedTask, board: &BoardFacts) -> Result<ContainerSpec, SpecError> {
    let values = values(task, board);
    let mut spec = task.spec.container.clone();
    fill_text(&values, "hostname", &mut spec.hostname)?;
    for (index, entry) in spec.environment.iter_mut().enumerate() {
        fill_text(&values, &format!("environment[{index}]"), entry)?;
    }
    for (index, mount) in spec.mounts.iter_mut().enumerate() {
        match &mut mount.kind {
            MountKind::Bind { source, .. } => {
                fill_text(&values, &format!("mounts[{index}].source"), source)?;
            }
            MountKind::Volume { name, .. } => {
                fill_text(&values, &format!("mounts[{index}].name"), name)?;
            }
            MountKind::Tmpfs { .. } => {}
        }
    }
    Ok(spec)
}

/// What templates may name, and its values.
pub(crate) type Values = [(&'static str, String); 9];

/// What the templates of a task may name on this board.
pub(crate) fn values(task: &AssignedTask, board: &BoardFacts) -> Values {
    let slot = match task.slot {
        Slot::Replica(number) => number.to_string(),
        Slot::Node(node) => node.to_string(),
    };
    [
        (".Service.ID", task.service.to_string()),
        (".Service.Name", task.service_name.clone()),
        (".Node.ID", board.id.to_string()),
        (".Node.Hostname", board.hostname.clone()),
        (".Node.Platform.OS", board.platform.os.clone()),
        (".Node.Platform.Architecture", board.platform.architecture.clone()),
        (".Task.ID", task.id.to_string()),
        (".Task.Name", format!("{}.{slot}.{}", task.service_name, task.id)),
        (".Task.Slot", slot),
    ]
}

fn fill_text(values: &Values, field: &str, text: &mut String) -> Result<(), SpecError> {
    *text = fill_placeholders(values, field, text, |_| None)?;
    Ok(())
}

/// Replaces the placeholders in the text of a field: by values, or by what `call` says of the rest.
pub(crate) fn fill_placeholders(
    values: &Values,
    field: &str,
    text: &str,
    call: impl Fn(&str) -> Option<Result<String, String>>,
) -> Result<String, SpecError> {
    let fail = |reason| SpecError { field: field.to_owned(), reason };
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        filled.push_str(before);
        let Some((name, after)) = after.split_once("}}") else {
            return Err(fail("a `{{` without its `}}`".to_owned()));
        };
        let name = name.trim();
        let value = values.iter().find(|(known, _)| *known == name);
        match value.map(|(_, value)| Ok(value.clone())).or_else(|| call(name)) {
            Some(value) => {
                filled.push_str(&value.map_err(fail)?);
                if filled.len() > FILLED_BYTES {
                    return Err(fail(format!(
                        "the expanded template exceeds {FILLED_BYTES} bytes"
                    )));
                }
            }
            None => {
                let known = values.each_ref().map(|(known, _)| *known).join(", ");
                return Err(fail(format!(
                    "unknown placeholder `{{{{{name}}}}}`: expected one of {known}"
                )));
            }
        }
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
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
            slot: Slot::Replica(2),
            spec: Arc::new(spec),
            desired: DesiredState::Running,
            status: TaskStatus::default(),
            image_holders: Vec::new(),
            image: None,
            is_withheld: false,
            volumes: Vec::new(),
            attachments: Vec::new(),
            home_places: Vec::new(),
            registry_login: Default::default(),
        };
        fill(&task, &BoardFacts { hostname: "shed".to_owned(), ..BoardFacts::default() })
    }

    #[test]
    fn environment_host_name_and_mounts_learn_of_task_and_board() {
        let mount = |kind| Mount { kind, target: "/x".to_owned(), is_read_only: false };
        let name = "data-{{.Task.Slot}}".to_owned();
        let volume = MountKind::Volume {
            name,
            labels: Labels::new(),
            is_not_filled: false,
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
    fn a_template_that_makes_no_sense_is_refused_by_field() {
        for (index, text) in ["A={{.Nothing}}", "B={{.Task.ID"].into_iter().enumerate() {
            let error = filled(|spec| {
                spec.environment = vec!["C=1".to_owned(); index];
                spec.environment.push(text.to_owned());
            });
            assert_eq!(error.unwrap_err().field, format!("environment[{index}]"));
        }
    }

    #[test]
    fn whatever_is_written_there_is_filled_or_refused() {
        const PIECES: [&str; 8] = ["{{", "}}", " ", ".Task.Slot", ".Task", "ä", "}", "{"];
        let values = [(); 9].map(|()| (".Task.Slot", "2".to_owned()));
        for number in 0..PIECES.len().pow(5) {
            let pieces =
                (0..5_u32).map(|place| PIECES[number / PIECES.len().pow(place) % PIECES.len()]);
            let text: String = pieces.collect();
            let filled = fill_placeholders(&values, "a", &text, |_| None);
            assert!(
                filled.is_err()
                    || !text.contains("{{.Task.Slot}}")
                    || filled.is_ok_and(|it| it.contains('2'))
            );
        }
    }

    #[test]
    fn a_large_secret_is_not_repeated_without_end() {
        let values = [(); 9].map(|()| (".Task.Slot", "2".to_owned()));
        let text = "{{secret `a`}}".repeat(1_000);
        let large = |_: &str| Some(Ok("x".repeat(500_000)));
        let error = fill_placeholders(&values, "a", &text, large).unwrap_err();
        assert!(error.reason.contains("template exceeds"), "{}", error.reason);
    }
}

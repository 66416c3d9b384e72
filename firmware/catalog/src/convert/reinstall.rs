//! Installs an application again over the data of its removed stack.

use bramble_api_types::stack::StackSources;
use serde_json::Value;

use super::{Conversion, merge_version};
use crate::{
    entry::Entry,
    error::ConvertError,
    installed::Installed,
    mounts::{APP_DATA, below},
    questions::{Answers, Facts},
    record::Origin,
};

/// As an update, except that answers replace the earlier ones, and that ports and the host name
/// move if they have been taken since.
pub fn reinstall(
    entry: &Entry,
    stack: &str,
    origin: Origin,
    removed: &StackSources,
    answers: &Answers,
    facts: &Facts,
) -> Result<Conversion, ConvertError> {
    let (mut installed, mut answers) = (Installed::read(removed)?, answers.clone());
    let Installed { record, model, .. } = &mut installed;
    answers.values.retain(|_, value| !value.is_empty());
    answers.locations.retain(|_, path| !path.trim().is_empty());
    record.ports.retain(|port| !facts.ports.contains(&port.published));
    if answers.host.is_some() || facts.hosts.contains(&record.host) {
        record.host.clear();
    }
    let replaced = answers.values.keys().filter(|id| record.variables.remove(*id).is_some());
    let notes =
        Vec::from_iter(replaced.map(|id| {
            format!("{id} is replaced, but the existing data may need its earlier value")
        }));
    let moved = record.mounts.extract_if(.., |mount| {
        !mount.entry.starts_with(APP_DATA)
            && answers.locations.keys().any(|id| below(id, &mount.entry).is_some())
    });
    // Media that the administrator points elsewhere is not orphaned by the entry.
    for mount in moved {
        if let Some(Value::Array(all)) =
            model.pointer_mut(&format!("/services/{}/volumes", mount.service))
        {
            all.retain(|it| it["target"] != mount.target);
        }
    }
    let mut conversion =
        merge_version(entry, stack, origin, (removed, &installed), &answers, facts)?;
    conversion.notes.extend(notes);
    Ok(conversion)
}

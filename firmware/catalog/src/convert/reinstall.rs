//! Installs an application again over the data of its removed stack.

use std::collections::BTreeMap;

use bramble_api_types::stack::StackSources;
use serde_json::Value;

use super::{Conversion, merge_version};
use crate::{
    entry::Entry,
    error::ConvertError,
    installed::Installed,
    markers::PREFIX,
    mounts::{APP_DATA, below},
    questions::{Answers, Facts},
    record::{BoundVariable, Origin},
    text::numbered,
    variables,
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
    answers.values.retain(|_, value| !value.is_empty());
    answers.locations.retain(|_, path| !path.trim().is_empty());
    let mut sources = removed.clone();
    let notes = release_variables(entry, stack, &answers, &mut installed, &mut sources);
    let Installed { record, model, .. } = &mut installed;
    record.ports.retain(|port| !facts.ports.contains(&port.published));
    if answers.host.is_some() || facts.hosts.contains(&record.host) {
        record.host.clear();
    }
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
        merge_version(entry, stack, origin, (&sources, &installed), &answers, facts)?;
    conversion.notes.extend(notes);
    Ok(conversion)
}

/// Makes the answered variables new again, and returns notes. A replaced password stays under
/// another ID, because the stack's files have its only copy.
fn release_variables(
    entry: &Entry,
    stack: &str,
    answers: &Answers,
    installed: &mut Installed,
    sources: &mut StackSources,
) -> Vec<String> {
    let Installed { record, environment, .. } = installed;
    let stored = |id: &str| environment.get(&format!("{PREFIX}{id}"));
    let mut kept = BTreeMap::new();
    let mut notes = Vec::new();
    for (id, answer) in &answers.values {
        let Some(variable) = record.variables.remove(id) else { continue };
        let earlier = stored(id).map_or("", String::as_str);
        if earlier == answer.as_str() {
            continue;
        }
        let note = format!("{id} is replaced, but the existing data may need its earlier value");
        if !variable.is_secret || earlier.is_empty() {
            notes.push(note);
            continue;
        }
        let copy = numbered(&format!("{id}_PREVIOUS"), '_', |name| {
            stored(name).is_some_and(|value| value.as_str() != earlier)
                || entry.variables.iter().any(|other| other.id == name)
        });
        notes.push(format!(
            "{note}: after the installation, `bramble app passwords {stack} {copy}` prints it"
        ));
        let unused = BoundVariable { is_secret: true, ..BoundVariable::default() };
        record.variables.insert(copy.clone(), unused);
        kept.insert(copy, earlier.to_owned());
    }
    variables::store(sources, &kept);
    notes
}

//! Installation and update: from an entry and answers to the files of a stack.

mod draft;
mod reinstall;

use std::{collections::BTreeMap, fmt};

use bramble_api_types::stack::StackSources;
use bramble_compose::read_yaml;
use serde_json::Value;

use self::draft::Draft;
pub use self::reinstall::reinstall;
use crate::{
    consents, data_safety, directories,
    entry::Entry,
    error::ConvertError,
    installed::{self, Installed},
    merge::merge,
    passwords::Role,
    questions::{Answers, Facts, Password, Questions, Setting},
    record::{self, Origin},
    route, service_names,
    store::NAME_BYTES,
    text::{fields, is_word, line},
    variables, yaml,
};

/// The service label that holds [`Origin::source`].
pub const SOURCE_LABEL: &str = bramble_cluster::APP_SOURCE_LABEL;
/// The service label that holds [`Origin::id`].
pub const ID_LABEL: &str = "bramble.app.id";
/// The maximum length of a stack name: a listing's name plus an instance number.
const STACK_BYTES: usize = NAME_BYTES + 4;
const HEADER: &str =
    "# Installed from a catalogue. Updates keep your changes to this file and to .env.\n";

/// A stack that is ready to deploy.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Conversion {
    /// Its files.
    pub sources: StackSources,
    /// Its entry.
    pub origin: Origin,
    /// The address of its web interface.
    pub url: Option<String>,
    /// Where it differs from the entry.
    pub notes: Vec<String>,
    /// The values of its new passwords, by ID.
    pub passwords: BTreeMap<String, String>,
}

/// The passwords are secret.
impl fmt::Debug for Conversion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Conversion").field("notes", &self.notes).finish_non_exhaustive()
    }
}

impl Entry {
    /// The questions of an installation.
    pub fn questions(&self, facts: &Facts) -> Questions {
        open_questions(self, &Installed::default(), facts)
    }
}

/// The questions that a new version adds to those that a stack has answered.
pub fn update_questions(
    entry: &Entry,
    current: &StackSources,
    facts: &Facts,
) -> Result<Questions, ConvertError> {
    Ok(open_questions(entry, &Installed::read(current)?, facts))
}

/// Converts an entry to a new stack.
pub fn install(
    entry: &Entry,
    stack: &str,
    origin: Origin,
    answers: &Answers,
    facts: &Facts,
) -> Result<Conversion, ConvertError> {
    let is_valid = is_word(stack, "-_")
        && !stack.contains(char::is_uppercase)
        && !stack.starts_with(['-', '_']);
    if !is_valid || stack.len() > STACK_BYTES {
        let reason = format!("expected up to {STACK_BYTES} lowercase letters, digits, - and _");
        return Err(ConvertError::answer("name", reason));
    }
    if facts.stacks.contains(stack) {
        let free = facts.free_stack_name(stack);
        let reason =
            format!("stack {stack} or its data already exists: use another name, such as {free}");
        return Err(ConvertError::answer("name", reason));
    }
    let installed = Installed::default();
    let draft = Draft::new(entry, stack, origin, &installed, answers, facts)?;
    let compose = format!("{HEADER}{}", yaml::write(&draft.record.base));
    finish(draft, StackSources { compose, ..StackSources::default() })
}

/// Merges a new version of an entry into the files of its stack.
pub fn update(
    entry: &Entry,
    stack: &str,
    origin: Origin,
    current: &StackSources,
    answers: &Answers,
    facts: &Facts,
) -> Result<Conversion, ConvertError> {
    merge_version(entry, stack, origin, (current, &Installed::read(current)?), answers, facts)
}

/// Whether an update without answers would change any service of a stack.
pub fn changes_services(
    entry: &Entry,
    stack: &str,
    current: &StackSources,
    facts: &Facts,
) -> Result<bool, ConvertError> {
    let installed = Installed::read(current)?;
    let origin = installed.record.origin.clone();
    let answers = Answers::default();
    let merged = merge_version(entry, stack, origin, (current, &installed), &answers, facts)?;
    Ok(installed::load(&merged.sources)?.json["services"] != installed.model["services"])
}

fn merge_version(
    entry: &Entry,
    stack: &str,
    origin: Origin,
    (current, installed): (&StackSources, &Installed),
    answers: &Answers,
    facts: &Facts,
) -> Result<Conversion, ConvertError> {
    let mut draft = Draft::new(entry, stack, origin, installed, answers, facts)?;
    let main = installed::main_file(current);
    let text = installed::text(current, main);
    let edited = read_yaml(&text)?;
    let mut merged = merge(&installed.record.base, &edited, &draft.record.base, &mut draft.notes);
    keep_declarations(&mut merged, &edited);
    let compose = yaml::patch(&text, &edited, &merged).unwrap_or_else(|| {
        draft.notes.push(format!("{main} keeps your settings, but loses its comments and anchors"));
        format!("{HEADER}{}", yaml::write(&merged))
    });
    let mut sources = StackSources { compose, ..current.clone() };
    sources.files.remove(main);
    sources.attributes.remove(main);
    finish(draft, sources)
}

/// The administrator's services may use an object that the entry has dropped. Unused ones are ignored.
fn keep_declarations(merged: &mut Value, edited: &Value) {
    for section in ["volumes", "networks", "configs", "secrets"] {
        for (name, object) in fields(&edited[section]) {
            if merged[section].get(name).is_none() {
                merged[section][name] = object.clone();
            }
        }
    }
}

fn open_questions(entry: &Entry, installed: &Installed, facts: &Facts) -> Questions {
    let record = &installed.record;
    let names = service_names::choose(&entry.document, "", installed);
    let (_, locations) =
        directories::assign(&entry.mounts, &names, installed, &BTreeMap::new(), facts);
    let devices = consents::available(&entry.devices, facts, record);
    let mut consents = consents::needed(&entry.document, &entry.mounts, &devices);
    consents.retain(|it| !record.grants(it) && !record.declined.contains(&it.id));
    let mut questions = Questions { locations, consents, ..Questions::default() };
    for it in variables::added(&entry.variables, record) {
        if it.is_generated || !it.original.is_empty() {
            // If the database is the whole application, users need its password.
            let is_internal =
                it.role == Role::Key || (it.role == Role::Backend && it.services.len() > 1);
            let uses = Vec::from_iter(it.uses);
            questions.passwords.push(Password {
                id: it.id,
                uses,
                is_generated: it.is_generated,
                is_internal,
            });
        } else {
            let is_secret = it.role != Role::Plain;
            questions.settings.push(Setting { id: it.id, is_required: it.is_required, is_secret });
        }
    }
    questions.passwords.sort_by_key(|it| (it.is_internal, it.id.clone()));
    questions
}

/// Adds the other files to the Compose file, and checks them together.
fn finish(draft: Draft<'_>, mut sources: StackSources) -> Result<Conversion, ConvertError> {
    let Draft {
        mut record,
        mut notes,
        values,
        passwords,
        empty_files,
        installed,
        answers,
        facts,
        ..
    } = draft;
    variables::store(&mut sources, &values);
    empty_files.iter().for_each(|path| installed::create(&mut sources, path, "666"));
    installed::store(&mut sources, record::FILE, &record.write());
    let model = installed::load(&sources)?.json;
    for risk in data_safety::risks(&installed.model, &model) {
        if !answers.accepts_data_risk {
            return Err(risk);
        }
        notes.push(risk.to_string());
    }
    let host = route::routed_host(&model, &record.host);
    let url = host.as_ref().map(|host| route::url(host, facts.http_port, &record.origin.path));
    record.origin.host = host.unwrap_or_default();
    installed::store(&mut sources, record::FILE, &record.write());
    let notes = notes.iter().map(|note| line(note)).collect();
    Ok(Conversion { sources, origin: record.origin, url, notes, passwords })
}

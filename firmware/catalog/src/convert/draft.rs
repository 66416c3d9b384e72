//! Applies the conversion rules to an entry. The result has none of the administrator's edits.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{ID_LABEL, SOURCE_LABEL, open_questions};
use crate::{
    consents, directories,
    entry::Entry,
    error::ConvertError,
    installed::Installed,
    markers,
    mounts::{Mount, Source, below, normalize},
    ports,
    questions::{Answers, Facts, Location, Questions},
    record::{self, Origin, PlacedMount, PublishedPort, Record},
    route, service_names,
    text::{add, fields, items, string},
    time_zone, variables, yaml,
};

/// Images run as any user, and CasaOS creates their directories with this mode.
const DIRECTORY_MODE: (&str, &str) = ("bramble.directory-mode", "777");

pub(super) struct Draft<'a> {
    entry: &'a Entry,
    pub(super) installed: &'a Installed,
    pub(super) answers: &'a Answers,
    pub(super) facts: &'a Facts,
    /// The new record, whose base is the converted Compose file.
    pub(super) record: Record,
    /// The variables to add to `.env`.
    pub(super) values: BTreeMap<String, String>,
    pub(super) passwords: BTreeMap<String, String>,
    pub(super) empty_files: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        entry: &'a Entry,
        stack: &str,
        origin: Origin,
        installed: &'a Installed,
        answers: &'a Answers,
        facts: &'a Facts,
    ) -> Result<Self, ConvertError> {
        check_answers(answers, &open_questions(entry, installed, facts))?;
        let path = entry.web.as_ref().map(|web| web.path.clone()).unwrap_or_default();
        let record = Record {
            origin: Origin {
                version: entry.version(),
                digest: entry.digest().to_owned(),
                path,
                time_zone: facts.time_zone.clone(),
                ..origin
            },
            host: installed.record.host.clone(),
            services: service_names::choose(&entry.document, stack, installed),
            chosen_time_zone: time_zone::chosen(answers, &installed.record)?,
            base: entry.document.clone(),
            ..Record::default()
        };
        let (values, passwords, empty_files) = Default::default();
        let notes = entry.notes.clone();
        let mut draft = Self {
            entry,
            installed,
            answers,
            facts,
            record,
            values,
            passwords,
            empty_files,
            notes,
        };
        draft.grant_access()?;
        draft.set_variables()?;
        draft.mount_data();
        draft.publish_ports();
        draft.add_route(stack)?;
        draft.reserve_memory();
        let Record { origin, services, base, .. } = &mut draft.record;
        for name in services.keys() {
            let labels = &mut base["services"][name]["deploy"]["labels"];
            labels[SOURCE_LABEL] = origin.source.as_str().into();
            labels[ID_LABEL] = origin.id.as_str().into();
        }
        base["include"] = json!([record::FILE]);
        service_names::apply(base, services);
        markers::to_compose(base);
        Ok(draft)
    }

    fn service(&mut self, name: &str) -> &mut Value {
        &mut self.record.base["services"][name]
    }

    fn grant_access(&mut self) -> Result<(), ConvertError> {
        let Self { entry, installed, answers, facts, .. } = *self;
        let devices = consents::available(&entry.devices, facts, &installed.record);
        let mut missing = Vec::new();
        for consent in consents::needed(&entry.document, &entry.mounts, &devices) {
            // Consent by kind covers only the questions that were shown.
            let is_answered = answers.consents.contains(&consent.id)
                || (answers.consents.contains(consent.kind.name())
                    && !installed.record.declined.contains(&consent.id));
            if is_answered || installed.record.grants(&consent) {
                self.record.consents.insert(consent.id, consent.services);
            } else if consent.is_optional {
                self.record.declined.insert(consent.id);
            } else {
                missing.push(consent);
            }
        }
        for device in &entry.devices {
            if self.record.consents.contains_key(&device.consent()) {
                add(&mut self.service(&device.service)["devices"], device.text.as_str());
                continue;
            }
            let reason = if self.record.declined.contains(&device.consent()) {
                "you did not allow it"
            } else if facts.devices.iter().any(|node| node.contains(&device.source)) {
                "the other devices are on another node"
            } else {
                "no node has it"
            };
            self.notes.push(format!(
                "{}: device {} is left out, because {reason}",
                device.service, device.source
            ));
        }
        if missing.is_empty() { Ok(()) } else { Err(ConvertError::ConsentRequired(missing)) }
    }

    fn set_variables(&mut self) -> Result<(), ConvertError> {
        let Self { entry, installed, answers, facts, .. } = *self;
        for variable in variables::added(&entry.variables, &installed.record) {
            let id = &variable.id;
            let value = variables::choose(
                &variable,
                answers.values.get(id).map_or("", String::as_str),
                facts,
            )?;
            if variable.is_generated || !variable.original.is_empty() {
                self.passwords.insert(id.clone(), value.clone());
                let is_public = value == variable.original;
                self.notes.extend(
                    is_public.then(|| format!("{id} keeps the entry's value, which is public")),
                );
            }
            self.values.insert(variable.id, value);
        }
        let zone = self.record.time_zone().unwrap_or("UTC").to_owned();
        self.record.variables = variables::bind(
            &mut self.record.base,
            &entry.variables,
            &mut self.values,
            installed,
            &zone,
        );
        time_zone::apply(&mut self.record, &self.values, installed);
        Ok(())
    }

    fn mount_data(&mut self) {
        let Self { entry, installed, answers, facts, .. } = *self;
        let (sources, locations) = directories::assign(
            &entry.mounts,
            &self.record.services,
            installed,
            &answers.locations,
            facts,
        );
        for Location { id, default, shared, .. } in locations {
            let is_inner = answers.locations.keys().any(|it| *it != id && below(it, &id).is_some());
            let shared = shared.filter(|shared| shared.alias == default || !is_inner);
            if let Some(shared) = shared.filter(|_| !answers.locations.contains_key(&id)) {
                self.notes.push(match shared.alias == default {
                    true => format!("{id} is shared with other applications, as {default}"),
                    false => format!(
                        "{id} is not shared with other applications, because the shared folder {} \
                         has no location",
                        shared.names.join(" or ")
                    ),
                });
                continue;
            }
            self.notes.extend(is_inner.then(|| format!("{id} is kept separately, in {default}")));
        }
        for (mount, source) in entry.mounts.iter().zip(sources) {
            let item = self.limit_access(mount, &source).write(&source);
            let service = self.service(&mount.service);
            add(&mut service["volumes"], item);
            if !mount.holds_data() {
                continue;
            }
            let earlier =
                Vec::from_iter(installed.record.mounts.iter().filter(|it| it.source == source));
            if let Some(path) = source.strip_prefix("./") {
                service["deploy"]["labels"][DIRECTORY_MODE.0] = DIRECTORY_MODE.1.into();
                let is_new_file = mount.source == Source::File && earlier.is_empty();
                self.empty_files.extend(is_new_file.then(|| path.to_owned()));
            } else if !source.is_empty() && !source.contains('/') {
                self.record.base["volumes"][&source] = json!({});
            }
            let (service, target) =
                (self.record.services[&mount.service].clone(), mount.target.clone());
            if earlier
                .iter()
                .any(|it| it.service == service && it.target == target && it.entry != mount.path)
            {
                let note = format!(
                    "{service}: {target} keeps its data, although the entry renamed the directory"
                );
                self.notes.push(note);
            }
            self.record.mounts.push(PlacedMount {
                service,
                target,
                entry: mount.path.clone(),
                source,
            });
        }
    }

    /// A new version cannot start writing to a path of the administrator that it could only read.
    fn limit_access(&mut self, mount: &Mount, source: &str) -> Mount {
        let (services, name) = (&self.installed.model["services"], &mount.service);
        let is_same = |it: &&Value| normalize(string(&it["source"])) == source;
        let current =
            Vec::from_iter(fields(services).flat_map(|it| items(&it.1["volumes"])).filter(is_same));
        let mut limited = mount.clone();
        if !mount.holds_data() || !source.starts_with('/') || current.is_empty() {
            return limited;
        }
        if !items(&services[&self.record.services[name]]["volumes"]).any(|it| is_same(&it)) {
            self.notes.push(format!("{name}: the new version mounts {source} in this service too"));
        }
        if !mount.is_read_only && current.iter().all(|it| it["read_only"] == true) {
            limited.is_read_only = true;
            self.notes
                .push(format!("{name}: {source} stays read-only: edit the stack to allow writing"));
        }
        limited
    }

    fn publish_ports(&mut self) {
        let Self { entry, installed, facts, .. } = *self;
        let numbers =
            ports::publish(&entry.ports, &self.record.services, installed, facts, &mut self.notes);
        for (port, published) in entry.ports.iter().zip(numbers) {
            add(&mut self.service(&port.service)["ports"], port.write(published));
            self.record.ports.push(PublishedPort {
                service: self.record.services[&port.service].clone(),
                target: port.target,
                protocol: port.protocol.clone(),
                entry: port.wanted,
                published,
            });
        }
    }

    fn add_route(&mut self, stack: &str) -> Result<(), ConvertError> {
        let Self { entry, answers, facts, .. } = *self;
        let Some(web) = &entry.web else { return Ok(()) };
        if self.record.host.is_empty() {
            self.record.host = route::choose_host(stack, answers.host.as_deref(), facts)?;
            if entry.document["services"][&web.service]["network_mode"] == "host"
                && ports::is_taken(facts, web.target)
            {
                self.notes.push(format!(
                    "{}: port {} is in use and cannot be moved on the host network: change it in the application's settings",
                    web.service, web.target
                ));
            }
        }
        let published = self.record.ports.iter().map(|it| (it.entry, it.published)).collect();
        web.apply(&mut self.record.base, &self.record.host, &published, facts);
        Ok(())
    }

    /// A reservation is a hint on CasaOS, but keeps a service from starting here.
    fn reserve_memory(&mut self) {
        let Self { entry, facts, .. } = *self;
        let total = entry.reservations.iter().map(|it| it.1).fold(0, u64::saturating_add);
        if (1..total).contains(&facts.memory_bytes) {
            let note =
                format!("the entry recommends {} MiB of memory, which no node has", total >> 20);
            self.notes.push(note);
            return;
        }
        for (name, bytes) in &entry.reservations {
            self.service(name)["mem_reservation"] = yaml::size(*bytes);
        }
    }
}

/// A misspelt answer must not silently select the default.
fn check_answers(answers: &Answers, questions: &Questions) -> Result<(), ConvertError> {
    let passwords = questions.passwords.iter().map(|it| it.id.as_str());
    let values =
        Vec::from_iter(passwords.chain(questions.settings.iter().map(|it| it.id.as_str())));
    let locations = Vec::from_iter(questions.locations.iter().map(|it| it.id.as_str()));
    // Every application takes a time zone, without asking for one.
    let mut answered = answers.values.clone();
    answered.remove(markers::TIME_ZONE);
    for (given, known) in [(&answered, values), (&answers.locations, locations)] {
        if let Some(id) = given.keys().find(|id| !known.contains(&id.as_str())) {
            let choice = if known.is_empty() {
                String::new()
            } else {
                format!(", only for {}", known.join(", "))
            };
            return Err(ConvertError::answer(
                id,
                format!("the application does not ask for it{choice}"),
            ));
        }
    }
    answers.locations.iter().try_for_each(|(id, path)| directories::check_answer(id, path))
}

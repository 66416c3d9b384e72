//! Loads an entry without access to any other file or variable.

use std::{collections::BTreeMap, io, path::Path};

use bramble_compose::{ComposeError, Environment, Files, Request, read_text, read_yaml};
use serde_json::{Value, json};

use super::SERVICES;
use crate::{
    error::ReadError,
    markers::{MARK, TIME_ZONE, marker},
    passwords::VARIABLES,
    store::ENTRY_BYTES,
    text::{fields, is_word, map_strings},
    yaml,
};

const FILE: &str = "docker-compose.yml";
/// The user and group that CasaOS gives to applications.
const USER: &str = "1000";
const FORBIDDEN: [(&str, &str); 5] = [
    ("build", "build an image"),
    ("env_file", "read other files"),
    ("extends", "extend another service"),
    ("label_file", "read other files"),
    ("provider", "run a provider"),
];

struct OnlyFile<'a>(&'a [u8]);

impl Files for OnlyFile<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path == Path::new(FILE) {
            Ok(self.0.to_vec())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }
}

/// The normalized model, and the unset variables with whether each is required.
pub(super) fn load(compose: &[u8]) -> Result<(Value, BTreeMap<String, bool>), ReadError> {
    let text = read_text(&OnlyFile(compose), Path::new(FILE))
        .map_err(|error| ReadError::invalid(error.to_string()))?;
    let raw = read_yaml(&text).map_err(|error| {
        ReadError::invalid(ComposeError { file: FILE.to_owned(), ..error }.to_string())
    })?;
    let mut document = relevant(&raw)?;
    let (mut environment, mut unset) = (Environment::new(), BTreeMap::new());
    map_strings(&mut document, &mut |text| {
        find_variables(text, &mut environment, &mut unset);
        text.to_owned()
    });
    ReadError::check(unset.len(), VARIABLES, "variables")?;
    environment.extend(unset.keys().map(|name| (name.clone(), marker(name))));
    let name = raw["name"].as_str().filter(|it| is_word(it, "-_")).unwrap_or("app");
    let zone = marker(TIME_ZONE);
    for (key, value) in [
        ("AppID", name),
        ("COMPOSE_PROJECT_NAME", name),
        ("PUID", USER),
        ("PGID", USER),
        ("PWD", "."),
        (TIME_ZONE, &zone),
    ] {
        environment.insert(key.to_owned(), value.to_owned());
        unset.remove(key);
    }
    let (files, name) = (vec![FILE.into()], "app".to_owned());
    let request = Request { files, name, environment, keeps_paths: true, ..Request::default() };
    // Line numbers would refer to the rewritten text.
    let model = bramble_compose::load(&request, &OnlyFile(yaml::write(&document).as_bytes()))
        .map_err(|it| ReadError::invalid(ComposeError { file: String::new(), ..it }.to_string()))?;
    ReadError::check(model.json.to_string().len(), ENTRY_BYTES, "bytes after expansion")?;
    Ok((model.json, unset))
}

/// Leaves out descriptions, which need not be valid for interpolation.
fn relevant(raw: &Value) -> Result<Value, ReadError> {
    if raw.get("include").is_some() {
        return Err(ReadError::forbidden("include", "read other files"));
    }
    ReadError::check(fields(&raw["services"]).count(), SERVICES, "services")?;
    let mut document = json!({});
    for (name, service) in fields(&raw["services"]) {
        if let Some((key, action)) = FORBIDDEN.iter().find(|it| service.get(it.0).is_some()) {
            return Err(ReadError::forbidden(format!("services.{name}.{key}"), action));
        }
        let keys =
            fields(service).filter(|(key, value)| !key.starts_with("x-") && !value.is_null());
        document["services"][name] = keys.map(|(key, value)| (key, value.clone())).collect();
    }
    for section in ["networks", "volumes", "configs", "secrets"] {
        document[section] = raw[section].clone();
    }
    for key in ["main", "port_map", "scheme", "index", "version"] {
        document["x-casaos"][key] = raw["x-casaos"][key].clone();
    }
    let text = document.to_string();
    ReadError::check(text.len(), ENTRY_BYTES, "bytes after expansion")?;
    if text.contains(MARK) {
        return Err(ReadError::invalid("the file contains the noncharacter U+FDD0"));
    }
    Ok(document)
}

/// Finds the variables without a default. A name with lower case and no braces is a forgotten
/// escape, as in a bcrypt hash or an nginx file, and stands for itself.
fn find_variables(text: &str, literals: &mut Environment, unset: &mut BTreeMap<String, bool>) {
    for after in text.split("$$").flat_map(|part| part.split('$').skip(1)) {
        let (is_braced, rest) = after.strip_prefix('{').map_or((false, after), |it| (true, it));
        let end = rest.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let operator = if is_braced { rest.trim_start_matches(':') } else { "}" };
        if name.is_empty() || name.starts_with(|it: char| it.is_ascii_digit()) {
            continue;
        }
        if !is_braced && name.contains(char::is_lowercase) {
            literals.insert(name.to_owned(), format!("${name}"));
        } else if operator.starts_with(['}', '?']) {
            *unset.entry(name.to_owned()).or_default() |= operator.starts_with('?');
        }
    }
}

//! Converts values to their schema types. Unknown keys are dropped with a warning, unless they are
//! misspellings that would leave data unsaved.

use bramble_units::{DurationSyntax, format_duration, parse_duration, parse_signed_size};
use serde_json::{Map, Value, json};

use crate::{
    canonical::type_error,
    error::ComposeError,
    key_path::{ELEMENT, KeyPath, next},
    normalize::mapping,
    schema::{Fields, Kind, MODEL},
};

/// Converts a whole model to its schema types.
pub(crate) fn shape(model: Value, warnings: &mut Vec<String>) -> Result<Value, ComposeError> {
    let Value::Object(mut model) = model else {
        return Err(ComposeError::new("the Compose file is empty"));
    };
    // The `version` key is obsolete.
    model.remove("version");
    let mut shaped = object(model.clone(), MODEL, &KeyPath::new(), warnings)?;
    shaped.extend(model.into_iter().filter(|(key, _)| key.starts_with("x-")));
    Ok(shaped.into())
}

fn object(
    mut values: Map<String, Value>,
    fields: Fields,
    key_path: &KeyPath,
    warnings: &mut Vec<String>,
) -> Result<Map<String, Value>, ComposeError> {
    let mut shaped = Map::new();
    for (name, kind) in fields {
        let value = values.remove(*name).unwrap_or_default();
        let key_path = next(key_path, name);
        if let Some(value) = convert_value(value, *kind, &key_path, warnings)? {
            check_volume_options(&value, &key_path)?;
            shaped.insert((*name).to_owned(), value);
        }
    }
    for key in values.keys().filter(|key| !key.starts_with("x-")) {
        let at = next(key_path, key);
        let misspelt = nearest(key, fields).filter(|intended| locates_data(key_path, intended));
        if let Some(intended) = misspelt.map(str::to_owned).or_else(|| misplaced(&at)) {
            return Err(misspelling(&at, &intended));
        }
        warnings.push(format!("{} is unknown and is ignored", at.join(".")));
    }
    Ok(shaped)
}

fn misspelling(key_path: &KeyPath, intended: &str) -> ComposeError {
    let reason = format!("unknown key, which would leave data unsaved: did you mean `{intended}`?");
    ComposeError::at(key_path, reason)
}

/// Refuses the misspelt names in a volume's `driver_opts`.
fn check_volume_options(options: &Value, key_path: &KeyPath) -> Result<(), ComposeError> {
    const OPTIONS: Fields = &[
        ("device", Kind::Text),
        ("o", Kind::Text),
        ("replicas", Kind::Text),
        ("size", Kind::Text),
        ("type", Kind::Text),
    ];
    if !matches!(&key_path[..], [section, _, key] if section == "volumes" && key == "driver_opts") {
        return Ok(());
    }
    for key in options.as_object().into_iter().flat_map(Map::keys) {
        let intended = match key.as_str() {
            "0" | "opt" | "opts" | "options" => Some("o"),
            "copies" | "replicated" | "replication" => Some("replicas"),
            other => nearest(other, OPTIONS),
        };
        if let Some(intended) = intended.filter(|intended| intended != key) {
            return Err(misspelling(&next(key_path, key), intended));
        }
    }
    Ok(())
}

/// The field that an unknown key is probably a misspelling of.
fn nearest(key: &str, fields: Fields) -> Option<&'static str> {
    let key = key.to_lowercase();
    // Map the option names of `docker run --mount` and other tools to Compose's.
    let key = match key.as_str() {
        "mount" | "mounts" | "binds" => "volumes",
        "src" => "source",
        "dst" | "destination" => "target",
        "driver_options" => "driver_opts",
        other => other,
    };
    let names =
        fields.iter().map(|(name, _)| *name).filter(|name| name.len().abs_diff(key.len()) <= 2);
    let (distance, name) = names.map(|name| (strsim::osa_distance(key, name), name)).min()?;
    (distance <= (name.len() / 3).min(2)).then_some(name)
}

/// The right path of a key that locates data and is at the wrong level.
fn misplaced(key_path: &KeyPath) -> Option<String> {
    match Vec::from_iter(key_path.iter().map(String::as_str)).as_slice() {
        ["services", name, _, .., "volumes"] => Some(format!("services.{name}.volumes")),
        ["services", _, "volumes", _, "subpath"] => Some("volume.subpath".to_owned()),
        ["volumes", _, key @ ("device" | "replicas")] => Some(format!("driver_opts.{key}")),
        _ => None,
    }
}

/// Whether a field of the mapping at `key_path` decides where data is stored.
fn locates_data(key_path: &KeyPath, field: &str) -> bool {
    match Vec::from_iter(key_path.iter().map(String::as_str)).as_slice() {
        [] | ["services", _] => matches!(field, "volumes" | "volumes_from"),
        ["services", _, "volumes", ..] => {
            matches!(field, "source" | "target" | "type" | "volume" | "subpath")
        }
        ["volumes", _] => matches!(field, "driver" | "driver_opts" | "external" | "name"),
        _ => false,
    }
}

fn convert_value(
    value: Value,
    kind: Kind,
    key_path: &KeyPath,
    warnings: &mut Vec<String>,
) -> Result<Option<Value>, ComposeError> {
    let type_error =
        |value: &Value, expected: &str| ComposeError::at(key_path, type_error(value, expected));
    if value.is_null() {
        return match kind {
            Kind::Command => Ok(Some(Value::Null)),
            Kind::Always(fields) => {
                object(Map::new(), fields, key_path, warnings).map(|it| Some(it.into()))
            }
            _ => Ok(None),
        };
    }
    let time = |value: &Value| {
        let time = parse_duration(&text(value), DurationSyntax::Compose).map(format_duration);
        time.ok_or_else(|| type_error(value, "duration, such as 10s or 1m30s"))
    };
    let shaped = match kind {
        Kind::Text => match value {
            Value::Object(_) | Value::Array(_) => return Err(type_error(&value, "string")),
            other => text(&other).into(),
        },
        Kind::Flag | Kind::OptionalFlag | Kind::OptOut => match value {
            Value::Bool(_) => value,
            other => return Err(type_error(&other, "boolean (true or false)")),
        },
        Kind::Number | Kind::OptionalNumber => {
            number(&value).ok_or_else(|| type_error(&value, "number"))?
        }
        Kind::Bytes => match parse_signed_size(&text(&value)) {
            Some(0) => return Ok(None),
            Some(bytes) => bytes.to_string().into(),
            None => return Err(type_error(&value, "size, such as 512k or 50M")),
        },
        Kind::Time | Kind::OptionalTime => time(&value)?.into(),
        Kind::Mode => mode(&value).ok_or_else(|| type_error(&value, "file mode, such as 0440"))?,
        Kind::Command | Kind::Test => command(value, kind, key_path)?,
        Kind::Texts => match value {
            Value::Array(list) => list.iter().map(text).collect(),
            Value::Object(_) => return Err(type_error(&value, "list")),
            other => json!([text(&other)]),
        },
        Kind::Mapping => texts(value, |value| text(&value).into()),
        Kind::Variables => {
            texts(value, |value| if value.is_null() { value } else { text(&value).into() })
        }
        Kind::Hosts => hosts(value).map_err(|reason| ComposeError::at(key_path, reason))?,
        Kind::Limits => limits(value, key_path)?,
        Kind::Any => value,
        Kind::Object(fields) | Kind::Always(fields) => match value {
            Value::Object(values) => {
                return object(values, fields, key_path, warnings).map(|it| Some(it.into()));
            }
            other => return Err(type_error(&other, "mapping")),
        },
        Kind::Objects(fields) => objects(value, fields, key_path, warnings)?,
        Kind::List(fields) => match value {
            Value::Array(elements) => list(elements, fields, key_path, warnings)?,
            other => return Err(type_error(&other, "list")),
        },
    };
    Ok((!is_omitted(&shaped, kind)).then_some(shaped))
}

/// A mapping whose values are text.
fn texts(value: Value, text: fn(Value) -> Value) -> Value {
    mapping(value).into_iter().map(|(key, value)| (key, text(value))).collect::<Map<_, _>>().into()
}

fn is_omitted(value: &Value, kind: Kind) -> bool {
    match kind {
        Kind::OptionalFlag | Kind::OptionalNumber | Kind::OptionalTime | Kind::Command => false,
        Kind::OptOut => *value == json!(true),
        Kind::Time => *value == json!("0s"),
        _ => match value {
            Value::Null | Value::Bool(false) => true,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(list) => list.is_empty(),
            Value::Object(mapping) => mapping.is_empty(),
            Value::Bool(true) => false,
        },
    }
}

/// Formats a value as plain text.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            Some(float) => float.to_string(),
            None => number.to_string(),
        },
        other => other.to_string(),
    }
}

fn number(value: &Value) -> Option<Value> {
    match value {
        Value::Number(_) => Some(value.clone()),
        Value::String(text) => match text.parse::<i64>() {
            Ok(number) => Some(number.into()),
            Err(_) => text.parse::<f64>().ok().map(Value::from).filter(|it| !it.is_null()),
        },
        _ => None,
    }
}

/// Parses permission bits from a number or an octal string.
fn mode(value: &Value) -> Option<Value> {
    let bits = match value {
        Value::Number(number) => number.as_i64()?,
        Value::String(text) => i64::from_str_radix(text, 8).ok()?,
        _ => return None,
    };
    Some(format!("0{bits:o}").into())
}

fn command(value: Value, kind: Kind, key_path: &KeyPath) -> Result<Value, ComposeError> {
    match (value, kind) {
        (Value::Array(list), _) => Ok(list.iter().map(text).collect()),
        (Value::String(line), Kind::Test) => Ok(json!(["CMD-SHELL", line])),
        (Value::String(line), _) => match bramble_units::split_command(&line) {
            Some(words) => Ok(words.into()),
            None => Err(ComposeError::at(key_path, "unterminated quote")),
        },
        _ => Err(ComposeError::at(key_path, "invalid command: expected a string or a list")),
    }
}

/// Converts host entries to a sorted list of `name=address`.
fn hosts(value: Value) -> Result<Value, String> {
    let entries: Vec<(String, String)> = match value {
        Value::Object(mapping) => mapping
            .into_iter()
            .flat_map(|(name, value)| match value {
                Value::Array(all) => all.iter().map(|it| (name.clone(), text(it))).collect(),
                other => vec![(name, text(&other))],
            })
            .collect(),
        Value::Array(list) => {
            let entry = |entry: &Value| {
                let text = text(entry);
                let parts = text.split_once('=').or_else(|| text.split_once(':'));
                let parts = parts.map(|(name, address)| (name.to_owned(), address.to_owned()));
                parts.ok_or_else(|| format!("`{text}` has no address: expected name=address"))
            };
            list.iter().map(entry).collect::<Result<_, _>>()?
        }
        other => return Err(type_error(&other, "list of hosts")),
    };
    let mut lines: Vec<String> = Vec::new();
    for (name, addresses) in entries {
        for address in addresses.split(',') {
            let address =
                address.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(address);
            lines.push(format!("{name}={address}"));
        }
    }
    lines.sort();
    Ok(lines.into())
}

fn limits(value: Value, key_path: &KeyPath) -> Result<Value, ComposeError> {
    let Value::Object(all) = value else {
        return Err(ComposeError::at(key_path, type_error(&value, "mapping")));
    };
    let limit = |(name, value): (String, Value)| {
        let type_error = || {
            ComposeError::at(
                &next(key_path, &name),
                format!("invalid ulimit `{value}`: expected a number, or soft and hard limits"),
            )
        };
        let shaped = match &value {
            Value::Object(both) => {
                let part = |key: &str| {
                    both.get(key).map_or_else(|| Some(json!(0)), number).ok_or_else(type_error)
                };
                json!({"hard": part("hard")?, "soft": part("soft")?})
            }
            other => number(other).ok_or_else(type_error)?,
        };
        Ok((name, shaped))
    };
    all.into_iter().map(limit).collect::<Result<Map<_, _>, _>>().map(Value::Object)
}

fn list(
    elements: Vec<Value>,
    fields: Fields,
    key_path: &KeyPath,
    warnings: &mut Vec<String>,
) -> Result<Value, ComposeError> {
    let key_path = next(key_path, ELEMENT);
    let shape = |value: Value| match value {
        Value::Object(values) => object(values, fields, &key_path, warnings).map(Value::Object),
        other => Err(ComposeError::at(&key_path, type_error(&other, "mapping"))),
    };
    elements.into_iter().map(shape).collect::<Result<Vec<_>, _>>().map(Value::Array)
}

fn objects(
    value: Value,
    fields: Fields,
    key_path: &KeyPath,
    warnings: &mut Vec<String>,
) -> Result<Value, ComposeError> {
    let Value::Object(all) = value else {
        return Err(ComposeError::at(key_path, type_error(&value, "mapping")));
    };
    let mut shaped = Map::new();
    for (name, value) in all {
        let inner = next(key_path, &name);
        let value = match value {
            Value::Object(values) => object(values, fields, &inner, warnings)?.into(),
            // A network attachment without options.
            Value::Null => Value::Null,
            other => return Err(ComposeError::at(&inner, type_error(&other, "mapping"))),
        };
        shaped.insert(name, value);
    }
    Ok(shaped.into())
}

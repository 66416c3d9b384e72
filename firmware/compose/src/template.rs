//! Variables in values: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?error}`, `${NAME:+other}`; `$$` is
//! a dollar.

use std::collections::BTreeSet;

use serde_json::{Number, Value};

use crate::{
    budget::Budget,
    error::ComposeError,
    files::Environment,
    key_path::{self, ELEMENT, KeyPath, next},
};

/// Maximum nesting of variables in defaults.
const DEPTH_MAX: usize = 32;

/// How to keep a dollar sign in an environment file.
pub(crate) const QUOTING_HINT: &str = "put the value in single quotes to keep a literal `$`";

/// The result of [`substitute`].
pub(crate) struct Substituted {
    pub(crate) value: String,
    pub(crate) has_unset_variable: bool,
}

/// The type that an interpolated string is converted to.
#[derive(Debug, Clone, Copy)]
enum Cast {
    Integer,
    Float,
    Flag,
}

/// Keys that need a type conversion, because interpolation yields strings.
const CASTS: &[(&str, Cast)] = &[
    ("services.*.cpu_count", Cast::Integer),
    ("services.*.cpu_percent", Cast::Float),
    ("services.*.cpu_period", Cast::Integer),
    ("services.*.cpu_quota", Cast::Integer),
    ("services.*.cpu_rt_period", Cast::Integer),
    ("services.*.cpu_rt_runtime", Cast::Integer),
    ("services.*.cpus", Cast::Float),
    ("services.*.cpu_shares", Cast::Integer),
    ("services.*.init", Cast::Flag),
    ("services.*.depends_on.*.required", Cast::Flag),
    ("services.*.depends_on.*.restart", Cast::Flag),
    ("services.*.deploy.replicas", Cast::Integer),
    ("services.*.deploy.update_config.parallelism", Cast::Integer),
    ("services.*.deploy.update_config.max_failure_ratio", Cast::Float),
    ("services.*.deploy.rollback_config.parallelism", Cast::Integer),
    ("services.*.deploy.rollback_config.max_failure_ratio", Cast::Float),
    ("services.*.deploy.restart_policy.max_attempts", Cast::Integer),
    ("services.*.deploy.placement.max_replicas_per_node", Cast::Integer),
    ("services.*.healthcheck.retries", Cast::Integer),
    ("services.*.healthcheck.disable", Cast::Flag),
    ("services.*.oom_kill_disable", Cast::Flag),
    ("services.*.oom_score_adj", Cast::Integer),
    ("services.*.pids_limit", Cast::Integer),
    ("services.*.ports.[].target", Cast::Integer),
    ("services.*.privileged", Cast::Flag),
    ("services.*.read_only", Cast::Flag),
    ("services.*.scale", Cast::Integer),
    ("services.*.stdin_open", Cast::Flag),
    ("services.*.tty", Cast::Flag),
    ("services.*.ulimits.*", Cast::Integer),
    ("services.*.ulimits.*.hard", Cast::Integer),
    ("services.*.ulimits.*.soft", Cast::Integer),
    ("services.*.volumes.[].read_only", Cast::Flag),
    ("services.*.volumes.[].volume.nocopy", Cast::Flag),
    ("networks.*.external", Cast::Flag),
    ("networks.*.internal", Cast::Flag),
    ("networks.*.attachable", Cast::Flag),
    ("networks.*.enable_ipv4", Cast::Flag),
    ("networks.*.enable_ipv6", Cast::Flag),
    ("volumes.*.external", Cast::Flag),
    ("secrets.*.external", Cast::Flag),
    ("configs.*.external", Cast::Flag),
];

/// Interpolates all values and adds unset variables to `missing`.
pub(crate) fn interpolate(
    value: &mut Value,
    environment: &Environment,
    missing: &mut BTreeSet<String>,
    budget: &mut Budget,
) -> Result<(), ComposeError> {
    Interpolator { scopes: &[environment], missing, depth: 0, budget, is_env_file: false }
        .interpolate_all(value, &KeyPath::new())
}

impl Cast {
    fn apply(self, text: String) -> Result<Value, String> {
        let number = |number: Option<Number>| number.map(Value::Number);
        let value = match self {
            Self::Integer => text.parse::<i64>().ok().map(Value::from),
            Self::Float => number(text.parse().ok().and_then(Number::from_f64)),
            Self::Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "y" | "yes" | "on" => Some(Value::Bool(true)),
                "false" | "n" | "no" | "off" => Some(Value::Bool(false)),
                _ => None,
            },
        };
        let expected = match self {
            Self::Integer | Self::Float => "number",
            Self::Flag => "boolean",
        };
        value.ok_or_else(|| format!("invalid value `{text}`: expected a {expected}"))
    }
}

/// Interpolates a value of an environment file. The first scope that has a variable supplies it.
/// No variable is reported by name, because the name may be part of a password.
pub(crate) fn substitute(
    text: &str,
    scopes: &[&Environment],
    budget: &mut Budget,
) -> Result<Substituted, String> {
    let mut missing = BTreeSet::new();
    let value = Interpolator { scopes, missing: &mut missing, depth: 0, budget, is_env_file: true }
        .interpolate(text)?;
    Ok(Substituted { value, has_unset_variable: !missing.is_empty() })
}

struct Interpolator<'a> {
    scopes: &'a [&'a Environment],
    missing: &'a mut BTreeSet<String>,
    depth: usize,
    budget: &'a mut Budget,
    is_env_file: bool,
}

impl<'a> Interpolator<'a> {
    fn lookup(&self, name: &str) -> Option<&'a String> {
        self.scopes.iter().find_map(|scope| scope.get(name))
    }

    /// The message does not quote the text, which may be a password.
    fn syntax_error(&self) -> String {
        let hint =
            if self.is_env_file { QUOTING_HINT } else { "use `$$` for a literal dollar sign" };
        format!("invalid interpolation after `${{`: {hint}")
    }

    fn interpolate_all(
        &mut self,
        value: &mut Value,
        key_path: &KeyPath,
    ) -> Result<(), ComposeError> {
        match value {
            Value::Object(mapping) => {
                for (key, value) in mapping {
                    self.interpolate_all(value, &next(key_path, key))?;
                }
            }
            Value::Array(list) => {
                let element = next(key_path, ELEMENT);
                for value in list {
                    self.interpolate_all(value, &element)?;
                }
            }
            Value::String(text) => {
                let filled =
                    self.interpolate(text).map_err(|reason| ComposeError::at(key_path, reason))?;
                *value = match key_path::find(CASTS, key_path) {
                    Some(cast) => {
                        cast.apply(filled).map_err(|reason| ComposeError::at(key_path, reason))?
                    }
                    None => Value::String(filled),
                };
            }
            _ => {}
        }
        Ok(())
    }

    fn interpolate(&mut self, text: &str) -> Result<String, String> {
        if self.depth > DEPTH_MAX {
            return Err("variables are nested too deeply".to_owned());
        }
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            filled.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            let first = rest.chars().next();
            let value = if first == Some('$') {
                rest = &rest[1..];
                "$".to_owned()
            } else if first == Some('{') {
                let end = closing_brace(rest).ok_or_else(|| self.syntax_error())?;
                let value = self.braced(&rest[1..end]).ok_or_else(|| self.syntax_error())??;
                rest = &rest[end + 1..];
                value
            } else {
                let name = name(rest);
                rest = &rest[name.len()..];
                if name.is_empty() { "$".to_owned() } else { self.value(name) }
            };
            self.budget.spend(value.len())?;
            filled.push_str(&value);
        }
        filled.push_str(rest);
        Ok(filled)
    }

    /// Expands `NAME:-other`; `None` if it is not a variable expression.
    fn braced(&mut self, text: &str) -> Option<Result<String, String>> {
        let name = name(text);
        if name.is_empty() {
            return None;
        }
        let rest = &text[name.len()..];
        if rest.is_empty() {
            return Some(Ok(self.value(name)));
        }
        let (counts_empty, rest) = match rest.strip_prefix(':') {
            Some(rest) => (true, rest),
            None => (false, rest),
        };
        let known = self.lookup(name).filter(|value| !(counts_empty && value.is_empty()));
        let known = known.cloned();
        let operator = rest.chars().next()?;
        let other = &rest[operator.len_utf8()..];
        Some(match (operator, known) {
            ('-' | '?', Some(value)) => Ok(value),
            ('+', None) => Ok(String::new()),
            ('-', None) | ('+', Some(_)) => self.interpolate_nested(other),
            ('?', None) if self.is_env_file => {
                Err(format!("a required variable is missing a value: set it, or {QUOTING_HINT}"))
            }
            ('?', None) => self.interpolate_nested(other).and_then(|reason| {
                let reason = if reason.is_empty() { reason } else { format!(": {reason}") };
                Err(format!("required variable {name} is missing a value{reason}"))
            }),
            _ => return None,
        })
    }

    fn interpolate_nested(&mut self, text: &str) -> Result<String, String> {
        self.depth += 1;
        let filled = self.interpolate(text);
        self.depth -= 1;
        filled
    }

    fn value(&mut self, name: &str) -> String {
        self.lookup(name).cloned().unwrap_or_else(|| {
            self.missing.insert(name.to_owned());
            String::new()
        })
    }
}

fn name(text: &str) -> &str {
    let is_name = |(at, byte): (usize, u8)| {
        byte == b'_' || byte.is_ascii_alphabetic() || (at > 0 && byte.is_ascii_digit())
    };
    let end = text.bytes().enumerate().position(|byte| !is_name(byte)).unwrap_or(text.len());
    &text[..end]
}

/// Finds the brace that matches the opening one.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0_u32;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'{' => open += 1,
            b'}' => open = open.checked_sub(1)?,
            _ => {}
        }
        if open == 0 {
            return Some(at);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpolation_matches_compose() {
        let environment: Environment =
            [("A", "one"), ("EMPTY", "")].map(|(name, value)| (name.into(), value.into())).into();
        let interpolate = |text: &str| {
            substitute(text, &[&environment], &mut Budget::default()).map(|filled| filled.value)
        };
        for (text, expected) in [
            ("$A-${A}", "one-one"),
            ("$$A", "$A"),
            ("${EMPTY-x}|${EMPTY:-x}|${NONE-x}", "|x|x"),
            ("${A:+there}|${NONE+there}", "there|"),
            ("${NONE:-${A}/${NONE:-deep}}", "one/deep"),
            ("${NONE}", ""),
            ("$A_B", ""),
            ("$", "$"),
            ("$5", "$5"),
        ] {
            assert_eq!(interpolate(text).as_deref(), Ok(expected), "{text}");
        }
        for text in ["${", "${}", "${A!}", "${1}", "${NONE:?set it}"] {
            assert!(interpolate(text).is_err(), "{text}");
        }
    }
}

//! Sets `TZ` in every service. The administrator's zone comes first, then the cluster's, then the
//! entry's.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    error::ConvertError,
    installed::Installed,
    markers::{self, MARK, PREFIX, TIME_ZONE},
    questions::Answers,
    record::Record,
    text::{is_word, string},
};

const ZONE_BYTES: usize = 64;

/// The zone that the administrator has answered, now or earlier; empty if there is none.
pub(crate) fn chosen(answers: &Answers, earlier: &Record) -> Result<String, ConvertError> {
    match answers.values.get(TIME_ZONE).map_or("", String::as_str) {
        "" => Ok(earlier.chosen_time_zone.clone()),
        zone if is_word(zone, "/_+-") && zone.len() <= ZONE_BYTES => Ok(zone.to_owned()),
        _ => Err(ConvertError::answer(TIME_ZONE, "expected a name such as Europe/Berlin")),
    }
}

/// Writes the record's zone into its base. `values` are the new variables of `.env`.
pub(crate) fn apply(record: &mut Record, values: &BTreeMap<String, String>, installed: &Installed) {
    let Some(zone) = record.time_zone().map(str::to_owned) else { return };
    let is_new_choice = record.chosen_time_zone != installed.record.chosen_time_zone;
    let value = |id: &str| {
        let stored = installed.environment.get(&format!("{PREFIX}{id}"));
        values.get(id).or(stored).cloned().unwrap_or_default()
    };
    for (entry_name, name) in &record.services {
        let service = &mut record.base["services"][entry_name];
        let written = zone_of(service);
        // The entry asks for the zone under another name, and has an answer.
        if written.contains(MARK) && !markers::replace(written, value).is_empty() {
            continue;
        }
        let earlier = zone_of(&installed.record.base["services"][name]);
        let is_edited =
            !earlier.contains('$') && earlier != zone_of(&installed.model["services"][name]);
        // The base stays behind an edit, or the edit would be lost once the two are equal.
        let wanted = if is_edited && !is_new_choice { earlier } else { zone.as_str() };
        if !wanted.is_empty() {
            service["environment"][TIME_ZONE] = wanted.into();
        }
    }
}

fn zone_of(service: &Value) -> &str {
    string(&service["environment"][TIME_ZONE])
}

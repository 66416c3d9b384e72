//! A stack's record of its entry. This format is stored: fields can only be added.

use std::collections::{BTreeMap, BTreeSet};

use bramble_compose::read_yaml;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{questions::Consent, text::map_strings, yaml};

/// The Compose file includes it, so that every client stores it with the stack.
pub(crate) const FILE: &str = "catalog.yaml";
const KEY: &str = "x-bramble-catalog";
const HEADER: &str =
    "# Updates from the catalogue use this file to recognize your changes. Do not edit it.\n";

/// The entry that a stack came from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The store.
    pub source: String,
    /// The ID of its listing.
    pub id: String,
    /// The listing's title.
    pub title: String,
    /// The listing's content hash.
    pub content_hash: String,
    /// The entry's version. A conversion sets this field and the following ones.
    pub version: String,
    /// The entry's digest.
    pub digest: String,
    /// The host name of its route; empty if it has none.
    pub host: String,
    /// The start page; empty for `/`.
    pub path: String,
    /// The cluster's time zone at the conversion; empty if none was set.
    pub time_zone: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) origin: Origin,
    /// The host name in the base.
    pub(crate) host: String,
    /// The services' names in the stack, by those in the entry.
    pub(crate) services: BTreeMap<String, String>,
    /// The entry's services that have each consent.
    pub(crate) consents: BTreeMap<String, Vec<String>>,
    /// Optional consents that were not granted.
    pub(crate) declined: BTreeSet<String>,
    pub(crate) mounts: Vec<PlacedMount>,
    pub(crate) ports: Vec<PublishedPort>,
    /// Includes those of earlier versions, whose values remain in `.env`.
    pub(crate) variables: BTreeMap<String, BoundVariable>,
    /// The administrator's answer for `TZ`; empty to follow the cluster.
    pub(crate) chosen_time_zone: String,
    pub(crate) base: Value,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PlacedMount {
    pub(crate) service: String,
    pub(crate) target: String,
    /// The source in the entry.
    pub(crate) entry: String,
    /// The source in the stack; empty for an anonymous volume.
    pub(crate) source: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PublishedPort {
    pub(crate) service: String,
    pub(crate) target: u16,
    pub(crate) protocol: String,
    /// The published port in the entry.
    pub(crate) entry: u16,
    pub(crate) published: u16,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BoundVariable {
    /// The hash of the entry's public value, never of the administrator's.
    pub(crate) entry: String,
    pub(crate) uses: BTreeSet<String>,
    pub(crate) is_secret: bool,
}

impl Record {
    pub(crate) fn read(text: &str) -> Option<Self> {
        let mut value = read_yaml(text).ok()?.get_mut(KEY)?.take();
        map_strings(&mut value, &mut |text| text.replace("$$", "$"));
        serde_json::from_value(value).ok().filter(|it: &Self| it.base.is_object())
    }

    pub(crate) fn write(&self) -> String {
        let mut document = json!({KEY: self});
        // Compose interpolates an included file.
        map_strings(&mut document, &mut |text| text.replace('$', "$$"));
        format!("{HEADER}{}", yaml::write(&document))
    }

    /// The zone that replaces the entry's.
    pub(crate) fn time_zone(&self) -> Option<&str> {
        let zones = [self.chosen_time_zone.as_str(), self.origin.time_zone.as_str()];
        zones.into_iter().find(|zone| !zone.is_empty())
    }

    pub(crate) fn grants(&self, consent: &Consent) -> bool {
        let granted = self.consents.get(&consent.id);
        granted.is_some_and(|granted| {
            // A renamed service must not lose its device for lack of an answer.
            consent.is_optional || consent.services.iter().all(|it| granted.contains(it))
        })
    }
}

//! The JSON files of a store: `index.json`, `store.json` and each entry's `meta.json`.

use std::{collections::BTreeSet, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use crate::{
    error::ReadError,
    text::{fields, is_word, items, line, paragraphs, scalar, slug, string},
};

/// The maximum size of an index.
pub const INDEX_BYTES: usize = 8 << 20;
/// The maximum size of a Compose file, `meta.json` or `store.json`.
pub const ENTRY_BYTES: usize = 256 << 10;
/// The maximum number of entries in an index.
pub const ENTRIES: usize = 10_000;
const LISTING_BYTES: usize = 64 << 10;
const ID_BYTES: usize = 128;
const PATH_BYTES: usize = 512;
const ARCHITECTURES: usize = 16;
const SCREENSHOTS: usize = 8;
/// Leaves space for the names of a stack's objects.
pub(crate) const NAME_BYTES: usize = 36;

/// A store's list of entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    /// The address that the store claims to have.
    pub base_url: String,
    /// When the store was published.
    pub updated_at: String,
    /// The valid entries.
    pub listings: Vec<Listing>,
    /// The ID or position of each invalid entry, and the cause.
    pub hidden: Vec<(String, String)>,
}

/// An entry of an index. Its paths are relative, and stay below the store's address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Unique in its store, such as `org.example.photos`.
    pub id: String,
    /// The application's name.
    pub title: String,
    /// A one-line description.
    pub tagline: String,
    /// Such as `Media`.
    pub category: String,
    /// The author of the entry.
    pub author: String,
    /// The author of the application.
    pub developer: String,
    /// May be empty.
    pub version: String,
    /// Changes with any file of the entry, including screenshots.
    pub content_hash: String,
    /// Empty if the entry does not declare them.
    pub architectures: Vec<String>,
    /// The path of the icon; may be empty.
    pub icon: String,
    /// The path of the Compose file.
    pub compose_path: String,
    /// The path of the [`Details`]; may be empty.
    pub meta_path: String,
}

/// The description of an entry. Any field may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    /// The application's description.
    pub description: String,
    /// Advice for the installation.
    pub tips: String,
    /// The changes in this version.
    pub release_notes: String,
    /// When the entry last changed.
    pub updated_at: String,
    /// The HTTP or HTTPS URL of its home page.
    pub website: String,
    /// The URL of its source code.
    pub repository: String,
    /// The URL of its manual.
    pub documentation: String,
    /// The paths of its screenshots.
    pub screenshots: Vec<String>,
    /// The memory that it needs.
    pub memory_bytes: u64,
}

/// The publisher of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credit {
    /// The store's name.
    pub name: String,
    /// Its maintainer.
    pub maintainer: String,
    /// The HTTP or HTTPS URL of its home page; may be empty.
    pub url: String,
}

impl Listing {
    /// The short name, which is also the default name of its stack.
    pub fn name(&self) -> String {
        short_name(&self.id)
    }

    /// Whether it supports an architecture, named as Docker or Linux does.
    pub fn runs_on(&self, architecture: &str) -> bool {
        self.architectures.is_empty()
            || self.architectures.iter().any(|it| docker_name(it) == docker_name(architecture))
    }
}

/// See [`Listing::name`].
pub(crate) fn short_name(id: &str) -> String {
    slug(id.rsplit('.').next().unwrap_or_default(), NAME_BYTES)
}

/// Reads `index.json`. An invalid entry is only hidden.
pub fn read_index(bytes: &[u8]) -> Result<Index, ReadError> {
    let raw: RawIndex<'_> = parse(bytes, INDEX_BYTES)?;
    if let Some(version) = raw.version.filter(|version| *version != 2) {
        return Err(ReadError::invalid(format!("unsupported store version {version}: expected 2")));
    }
    let [base_url, updated_at] =
        [raw.base_url, raw.updated_at].map(|it| line(&it.unwrap_or_default()));
    let (mut index, mut ids) =
        (Index { base_url, updated_at, ..Index::default() }, BTreeSet::new());
    for (position, raw) in raw.apps.into_iter().enumerate() {
        let value = parse::<Value>(raw.get().as_bytes(), LISTING_BYTES);
        let id = value.as_ref().ok().and_then(|it| it["id"].as_str());
        let id = id.map_or_else(|| format!("#{}", position + 1), line);
        match value.and_then(|value| listing(&value, &index.base_url)) {
            Ok(listing) if ids.insert(listing.id.clone()) => index.listings.push(listing),
            Ok(_) => index.hidden.push((id, "an earlier entry has the same ID".to_owned())),
            Err(error) => index.hidden.push((id, error.to_string())),
        }
    }
    Ok(index)
}

/// Reads an entry's `meta.json`.
pub fn read_details(bytes: &[u8]) -> Result<Details, ReadError> {
    let meta = Value::Object(parse(bytes, ENTRY_BYTES)?);
    let tips = meta["tips"].get("before_install").unwrap_or_else(|| &meta["tips"]);
    let screenshots = items(&meta["screenshot_link"])
        .filter_map(|url| path(string(url), string(&meta["base_url"])));
    Ok(Details {
        screenshots: screenshots.take(SCREENSHOTS).collect(),
        description: paragraphs(&english(&meta["description"])),
        tips: paragraphs(&english(tips)),
        release_notes: paragraphs(&english(&meta["release_note"])),
        updated_at: line(string(&meta["update_at"])),
        website: link(&meta["website"]),
        repository: link(&meta["repo"]),
        documentation: link(&meta["docs"]),
        memory_bytes: meta["min_memory"].as_u64().unwrap_or(0),
    })
}

/// Reads `store.json`.
pub fn read_credit(bytes: &[u8]) -> Result<Credit, ReadError> {
    let store = Value::Object(parse(bytes, ENTRY_BYTES)?);
    let [name, maintainer] = ["name", "maintainer"].map(|key| line(&english(&store[key])));
    Ok(Credit { name, maintainer, url: link(&store["url"]) })
}

#[derive(Deserialize)]
#[serde(expecting = "an object with `apps`")]
struct RawIndex<'a> {
    version: Option<u64>,
    base_url: Option<String>,
    updated_at: Option<String>,
    #[serde(borrow, deserialize_with = "bounded_list")]
    apps: Vec<&'a RawValue>,
}

/// Stops at the limit, before a list of tiny values fills the memory.
fn bounded_list<'a, D: Deserializer<'a>>(input: D) -> Result<Vec<&'a RawValue>, D::Error> {
    struct List;
    impl<'a> Visitor<'a> for List {
        type Value = Vec<&'a RawValue>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a list of entries")
        }

        fn visit_seq<A: SeqAccess<'a>>(self, mut input: A) -> Result<Self::Value, A::Error> {
            let mut list = Vec::new();
            while let Some(entry) = input.next_element()? {
                list.push(entry);
                ReadError::check(list.len(), ENTRIES, "entries").map_err(A::Error::custom)?;
            }
            Ok(list)
        }
    }
    input.deserialize_seq(List)
}

fn parse<'a, T: Deserialize<'a>>(bytes: &'a [u8], limit: usize) -> Result<T, ReadError> {
    ReadError::check(bytes.len(), limit, "bytes")?;
    if bytes.iter().take(4).any(|byte| *byte == 0) || std::str::from_utf8(bytes).is_err() {
        return Err(ReadError::invalid("invalid encoding: expected JSON in UTF-8"));
    }
    serde_json::from_slice(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))
        .map_err(|error| ReadError::invalid(format!("invalid JSON: {error}")))
}

fn listing(entry: &Value, base_url: &str) -> Result<Listing, ReadError> {
    let id = string(&entry["id"]);
    if !is_word(id, "._-") || id.len() > ID_BYTES || id.starts_with(['.', '-']) {
        let reason = format!("invalid `id`: expected up to {ID_BYTES} letters, digits, ., _ or -");
        return Err(ReadError::invalid(reason));
    }
    let architectures = &entry["architectures"];
    if !architectures.is_null() && !architectures.is_array() {
        return Err(ReadError::invalid("invalid `architectures`: expected a list"));
    }
    let text = |key: &str| line(&english(&entry[key]));
    let path = |key: &str| path(string(&entry[key]), base_url);
    Ok(Listing {
        id: id.to_owned(),
        title: Some(text("title")).filter(|it| !it.is_empty()).unwrap_or_else(|| id.to_owned()),
        tagline: text("tagline"),
        category: text("category"),
        author: text("author"),
        developer: text("developer"),
        version: text("version"),
        content_hash: text("content_hash"),
        architectures: items(architectures)
            .take(ARCHITECTURES)
            .map(|it| line(&scalar(it)))
            .collect(),
        icon: path("icon").unwrap_or_default(),
        compose_path: path("compose_url").ok_or_else(|| {
            ReadError::invalid("invalid `compose_url`: expected a path inside the store")
        })?,
        meta_path: path("meta_url").unwrap_or_default(),
    })
}

/// Paths are relative to the store despite their leading slash.
fn path(url: &str, base_url: &str) -> Option<String> {
    let path = url.strip_prefix(base_url).unwrap_or(url);
    let path = path.strip_prefix('/').unwrap_or(path).replace("%20", " ");
    let is_inside = path.split('/').all(|it| is_word(it, "._-+@~ ") && it != "." && it != "..");
    (is_inside && path.len() <= PATH_BYTES).then(|| path.replace(' ', "%20"))
}

/// Text, which may come in several languages.
fn english(value: &Value) -> String {
    let english = fields(value).find(|(language, _)| language.eq_ignore_ascii_case("en_US"));
    scalar(english.or_else(|| fields(value).next()).map_or(value, |(_, text)| text))
}

fn link(value: &Value) -> String {
    let url = string(value).trim();
    let is_web = url.starts_with("https://") || url.starts_with("http://");
    let is_valid = is_web && url.len() <= PATH_BYTES && is_word(url, "-._~:/?#@!&+,;=%");
    if is_valid { url.to_owned() } else { String::new() }
}

fn docker_name(architecture: &str) -> &str {
    match architecture.trim_start_matches("linux/") {
        "aarch64" | "arm64/v8" => "arm64",
        "x86_64" => "amd64",
        "armv7" | "armv7l" | "armhf" | "arm/v7" => "arm",
        other => other,
    }
}

//! The application catalogue. Text from a store is untrusted, and must be shown as text.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::stack::StackPlan;

/// The response of `GET /bramble/apps`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Catalog {
    /// The matching entries that a node can run: the best matches first, and otherwise by title.
    pub apps: Vec<App>,
    /// The stores, in their order of precedence.
    pub sources: Vec<Source>,
}

/// A store and its attribution.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Source {
    /// Its name in this cluster.
    pub name: String,
    /// The URL of its index.
    #[serde(rename = "URL")]
    pub url: String,
    /// Its display name.
    pub title: String,
    /// Its publisher.
    pub maintainer: String,
    /// Its home page.
    pub website: String,
    /// The licence of a default store's entries.
    pub license: String,
    /// When its index was published.
    pub updated_at: String,
    /// The number of entries that a node can run.
    pub count: usize,
    /// The number of entries for other architectures.
    pub unsupported: usize,
    /// The number of invalid entries in its index.
    pub broken: usize,
    /// The number of entries whose descriptions a search could not read.
    pub unsearched: usize,
    /// Why it could not be read.
    pub error: Option<String>,
}

/// The body of `POST /bramble/app-sources`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct NewSource {
    /// Its name in this cluster.
    pub name: String,
    /// The URL of its index or of that file's directory; empty for a default store.
    #[serde(rename = "URL")]
    pub url: String,
}

/// An entry as its store's index lists it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct App {
    /// The store's name.
    pub source: String,
    /// Its ID in the store.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its short name, and the default name of its stack.
    pub name: String,
    /// Its display name.
    pub title: String,
    /// A one-line description.
    pub tagline: String,
    /// Its category.
    pub category: String,
    /// The application's developer.
    pub developer: String,
    /// Its version; may be empty.
    pub version: String,
    /// Whether the store names an icon.
    pub has_icon: bool,
    /// The stacks that were installed from it.
    pub stacks: Vec<String>,
    /// Present if Bramble recommends the application.
    pub recommendation: Option<Recommendation>,
}

/// Bramble's own words about an application that it recommends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Recommendation {
    /// Its position among all recommendations.
    pub position: usize,
    /// The heading under which it is listed.
    pub purpose: String,
    /// What it does, in one sentence.
    pub summary: String,
    /// What to do after its installation, in order.
    pub first_steps: Vec<String>,
}

/// The response of `GET /bramble/apps/{source}/{id}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AppDetails {
    /// Its listing.
    #[serde(flatten)]
    pub app: App,
    /// Its description.
    pub description: String,
    /// The store's advice for the installation.
    pub tips: String,
    /// The changes in this version.
    pub release_notes: String,
    /// When the store last changed it.
    pub updated_at: String,
    /// The application's home page.
    pub website: String,
    /// The URL of its source code.
    pub repository: String,
    /// The URL of its manual.
    pub documentation: String,
    /// The number of its screenshots.
    pub screenshots: usize,
    /// The images of its services.
    pub images: Vec<String>,
    /// Identifies this version of the entry.
    pub digest: String,
    /// Its store.
    pub credit: Source,
    /// The stack that an installation would create.
    pub stack: String,
    /// Whether a removed stack of that name has left data.
    pub reuses_data: bool,
    /// The choices of that installation.
    pub questions: Questions,
}

/// The choices of an installation or update.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Questions {
    /// Passwords and keys.
    pub passwords: Vec<Password>,
    /// Variables without a value.
    pub settings: Vec<Setting>,
    /// Directories for media and other files of the user.
    pub locations: Vec<Location>,
    /// Privileges.
    pub consents: Vec<Consent>,
}

/// A password or key that an entry sets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Password {
    /// Its key in [`Answers::values`].
    #[serde(rename = "ID")]
    pub id: String,
    /// Where it is used, as `service.VARIABLE`.
    pub uses: Vec<String>,
    /// Whether the default is a random value, rather than the entry's.
    pub is_generated: bool,
    /// Whether only the application's services use it.
    pub is_internal: bool,
}

/// A variable without a value.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Setting {
    /// Its key in [`Answers::values`].
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether it needs an answer.
    pub is_required: bool,
    /// Whether to hide it while it is typed.
    pub is_secret: bool,
}

/// A directory outside the application's own data.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Location {
    /// The entry's path, and its key in [`Answers::locations`].
    #[serde(rename = "ID")]
    pub id: String,
    /// Where it is mounted, as `service:/target`.
    pub uses: Vec<String>,
    /// The shared folder or managed directory that it becomes without an answer.
    pub default: String,
    /// The answer that keeps its files apart from other applications.
    pub private: String,
    /// The shared folders that correspond to it. It uses them by default once they have a location.
    pub shared_folders: Vec<String>,
}

/// A privilege that needs the administrator's consent.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Consent {
    /// Its name in [`Answers::consents`].
    #[serde(rename = "ID")]
    pub id: String,
    /// The name that grants all privileges of its kind.
    pub kind: String,
    /// The services that get it.
    pub services: Vec<String>,
    /// A description of the access that it grants.
    pub description: String,
    /// Whether the application can be installed without it.
    pub is_optional: bool,
}

/// The answers to [`Questions`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Answers {
    /// The version of the entry that the user has seen. Any other is refused.
    pub digest: Option<String>,
    /// Passwords and settings.
    pub values: BTreeMap<String, String>,
    /// Absolute paths on a node, or relative paths for managed directories.
    pub locations: BTreeMap<String, String>,
    /// The granted privileges.
    pub consents: BTreeSet<String>,
    /// The host name of the route; by default `STACK.local`.
    pub host: Option<String>,
}

/// The values hold passwords.
impl fmt::Debug for Answers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Answers").finish_non_exhaustive()
    }
}

/// The body of `POST /bramble/apps/{source}/{id}/install`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct InstallRequest {
    /// The stack's name; by default a free one.
    pub stack: Option<String>,
    /// Whether to back it up and replicate it.
    pub protect: bool,
    /// The disk, share or node for the shared folders that it needs and that have no location yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_place: Option<String>,
    /// The user's choices.
    pub answers: Answers,
}

/// The response to an [`InstallRequest`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Installation {
    /// The deployment.
    pub plan: StackPlan,
    /// Where to open the application.
    #[serde(rename = "URL")]
    pub url: Option<String>,
    /// How the stack differs from the entry.
    pub notes: Vec<String>,
    /// The store's advice, with `[ID]` in place of each default password that was replaced.
    pub tips: String,
    /// That advice with the passwords themselves; empty in a dry run.
    pub tips_with_passwords: String,
    /// The passwords that a person enters; empty in a dry run.
    pub logins: Vec<Login>,
    /// Its passwords; empty in a dry run.
    pub passwords: BTreeMap<String, String>,
    /// Why it was installed without the requested protection.
    pub protection_error: Option<String>,
}

impl fmt::Debug for Installation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Installation").finish_non_exhaustive()
    }
}

/// The body of `POST /bramble/stacks/{name}/uninstall`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct UninstallRequest {
    /// Whether its own data goes to the trash, instead of being kept for a reinstallation.
    pub trash: bool,
}

/// The response to an [`UninstallRequest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Uninstalled {
    /// The operation to follow. Without one, the stack has been removed and no data has moved.
    pub operation: Option<crate::operation::OperationStatus>,
}

/// A password that a person enters to sign in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Login {
    /// Its key among the application's passwords.
    #[serde(rename = "ID")]
    pub id: String,
    /// The user name that belongs to it, if the stack sets one.
    pub user: Option<String>,
}

/// The response of `GET /bramble/stacks/{name}/sign-in`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct SignIn {
    /// The passwords that a person enters.
    pub logins: Vec<Login>,
    /// All passwords and keys, by ID.
    pub passwords: BTreeMap<String, String>,
}

impl fmt::Debug for SignIn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SignIn").finish_non_exhaustive()
    }
}

/// An entry of `GET /bramble/installed-apps`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct InstalledApp {
    /// Its stack.
    pub stack: String,
    /// The store's name.
    pub source: String,
    /// Its ID in the store.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its display name.
    pub title: String,
    /// Whether the cluster has a copy of its icon.
    pub has_icon: bool,
    /// The installed version.
    pub version: String,
    /// The host name of its route; empty if it has none.
    pub host: String,
    /// The path of its start page.
    pub path: String,
    /// What to do after its installation, if Bramble recommends the application.
    pub first_steps: Vec<String>,
}

/// The response of `GET /bramble/stacks/{name}/app`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AppStatus {
    /// The installed application.
    #[serde(flatten)]
    pub installed: InstalledApp,
    /// The store's entry, if it has changed.
    pub update: Option<AppUpdate>,
    /// Why the store could not be checked.
    pub error: Option<String>,
}

/// A new version of an installed entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct AppUpdate {
    /// Its version, which a store need not change with the entry.
    pub version: String,
    /// Identifies it.
    pub digest: String,
    /// Its changes.
    pub release_notes: String,
    /// The choices that it adds.
    pub questions: Questions,
}

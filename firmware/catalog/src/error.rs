//! Why a store's file is refused, and why an entry cannot be converted.

use bramble_compose::ComposeError;

use crate::{markers, questions::Consent, text::line};

/// A file of a store is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// It exceeds a limit.
    #[error("the file has more than {limit} {unit}")]
    Limit {
        /// The limit.
        limit: usize,
        /// The unit of the limit.
        unit: &'static str,
    },
    /// It is malformed.
    #[error("{0}")]
    Invalid(String),
    /// It uses a feature that a store may not use.
    #[error("{key_path}: a catalogue entry cannot {action}")]
    Forbidden {
        /// The key path.
        key_path: String,
        /// The effect that the key would have.
        action: &'static str,
    },
}

impl ReadError {
    pub(crate) fn invalid(reason: impl AsRef<str>) -> Self {
        Self::Invalid(line(&markers::replace(reason.as_ref(), |name| format!("${name}"))))
    }

    pub(crate) fn forbidden(key_path: impl AsRef<str>, action: &'static str) -> Self {
        Self::Forbidden { key_path: line(key_path.as_ref()), action }
    }

    pub(crate) const fn check(count: usize, limit: usize, unit: &'static str) -> Result<(), Self> {
        if count > limit { Err(Self::Limit { limit, unit }) } else { Ok(()) }
    }
}

/// An installation or update is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// The entry needs access that was not granted.
    #[error("the application needs your consent: {}", describe(.0))]
    ConsentRequired(Vec<Consent>),
    /// A required setting has no value.
    #[error("the application needs a value for {id}")]
    MissingAnswer {
        /// The question.
        id: String,
    },
    /// An answer is unusable. The message never quotes a password.
    #[error("invalid answer for {id}: {reason}")]
    InvalidAnswer {
        /// The question.
        id: String,
        /// A description of the expected value.
        reason: String,
    },
    /// The new version would start without existing data.
    #[error(
        "the new version would orphan the data in {data}, which service {service} has at {target}"
    )]
    OrphanedData {
        /// The service that has the data now.
        service: String,
        /// Its path in the container.
        target: String,
        /// The directory or volume.
        data: String,
    },
    /// The new version's database may be unable to open the existing files.
    #[error(
        "the new version changes the database of service {service} from {from} to {to}: another \
         major version may not open its files, so migrate them and edit the stack's image first"
    )]
    DatabaseVersion {
        /// The database's service.
        service: String,
        /// Its current image.
        from: String,
        /// Its new image.
        to: String,
    },
    /// The stack has no record.
    #[error(
        "the stack was not installed from a catalogue, or its catalog.yaml is missing or invalid"
    )]
    NotInstalled,
    /// The stack's files do not load.
    #[error(transparent)]
    Files(#[from] ComposeError),
}

impl ConvertError {
    pub(crate) fn answer(id: &str, reason: impl Into<String>) -> Self {
        Self::InvalidAnswer { id: line(id), reason: reason.into() }
    }
}

fn describe(consents: &[Consent]) -> String {
    Vec::from_iter(consents.iter().map(|it| format!("{} ({})", it.id, it.description))).join("; ")
}

//! Translates between the API's questions and answers and those of the conversion.

use bramble_api_types::apps::{Answers, Consent, Location, Password, Questions, Setting};
use bramble_catalog::{self as catalog, ConvertError};

use crate::ControlError;

pub(super) fn describe(questions: catalog::Questions) -> Questions {
    let password = |catalog::Password { id, uses, is_generated, is_internal }| Password {
        id,
        uses,
        is_generated,
        is_internal,
    };
    let setting =
        |catalog::Setting { id, is_required, is_secret }| Setting { id, is_required, is_secret };
    let location = |catalog::Location { id, uses, default, private, shared }| Location {
        id,
        uses,
        default,
        private,
        shared_folders: shared.unwrap_or_default().names,
    };
    let consent = |catalog::Consent { id, kind, services, description, is_optional }| Consent {
        id,
        kind: kind.name().to_owned(),
        services,
        description,
        is_optional,
    };
    Questions {
        passwords: questions.passwords.into_iter().map(password).collect(),
        settings: questions.settings.into_iter().map(setting).collect(),
        locations: questions.locations.into_iter().map(location).collect(),
        consents: questions.consents.into_iter().map(consent).collect(),
    }
}

pub(super) fn answers(provided: &Answers) -> catalog::Answers {
    let Answers { values, locations, consents, host, .. } = provided.clone();
    catalog::Answers { values, locations, consents, host, accepts_data_risk: false }
}

impl From<ConvertError> for ControlError {
    fn from(error: ConvertError) -> Self {
        match error {
            ConvertError::MissingAnswer { .. } | ConvertError::InvalidAnswer { .. } => {
                Self::BadRequest(error.to_string())
            }
            _ => Self::Conflict(error.to_string()),
        }
    }
}

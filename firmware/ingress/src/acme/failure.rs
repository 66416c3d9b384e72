//! ACME failures, with messages for the administrator.

use std::{io, time::Duration};

use instant_acme::{Error, Problem};

const DETAIL_CHARACTERS_MAX: usize = 300;

/// The error of a failed step.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) kind: Kind,
    /// The cause and the next step. It contains no credentials.
    pub(super) message: String,
    /// The delay that the server demands.
    pub(super) retry_after: Option<Duration>,
}

/// How to continue after a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Record it and back off.
    Final,
    /// Resume after a moment.
    Transient,
    /// Resume with a fresh nonce.
    BadNonce,
    /// Register another account.
    AccountLost,
    /// Discard the order, whose certificate has expired, and back off.
    Expired,
    /// The write was not committed: plan again.
    Rejected,
}

impl Failure {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { kind: Kind::Final, message: message.into(), retry_after: None }
    }

    pub(super) fn of_kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    /// Appends the next step.
    pub(super) fn advise(self, advice: &str) -> Self {
        Self { message: format!("{}; {advice}", self.message), ..self }
    }
}

impl From<&Problem> for Failure {
    fn from(problem: &Problem) -> Self {
        let code = problem.r#type.as_deref().and_then(|it| it.rsplit(':').next()).unwrap_or("");
        let detail = excerpt(problem.detail.as_deref().unwrap_or(code));
        let failure = Self::new(format!("the CA reports: {detail}"));
        match code {
            "badNonce" => failure.of_kind(Kind::BadNonce),
            "accountDoesNotExist" => failure.of_kind(Kind::AccountLost),
            "unauthorized" if detail.starts_with("Account") && detail.contains("deactivated") => {
                failure.of_kind(Kind::AccountLost)
            }
            // The previous leader's request arrived first.
            "orderNotReady" => failure.of_kind(Kind::Transient),
            "rateLimited" => failure.advise("wait for the automatic retry"),
            "rejectedIdentifier" => failure.advise("use a domain that you own, or a .local name"),
            "caa" => failure.advise("allow this CA in the domain's CAA records"),
            "invalidContact" | "unsupportedContact" => failure.advise("change the email address"),
            "externalAccountRequired" => failure.advise("choose a CA without account binding"),
            _ if problem.status >= Some(500) => {
                failure.advise("wait for the automatic retry").of_kind(Kind::Transient)
            }
            _ => failure,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => Self::from(&problem),
            Error::Other(error) if error.is::<io::Error>() => {
                Self::new(format!("cannot reach the CA: {}", excerpt(&error.to_string())))
                    .advise("check the leader's internet access, its clock and the trusted CAs")
                    .of_kind(Kind::Transient)
            }
            error => Self::new(format!("invalid ACME response: {}", excerpt(&error.to_string())))
                .advise("check the directory URL"),
        }
    }
}

/// A server's text as one line of bounded length.
pub(super) fn excerpt(text: &str) -> String {
    let characters = text.trim().trim_end_matches('.').chars().take(DETAIL_CHARACTERS_MAX);
    characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

//! Explains connection failures that the TLS and HTTP libraries report in their own terms.

use std::io;

use anyhow::{Error, anyhow};
use rustls::AlertDescription;

const REISSUE: &str = "issue a new one with `bramble cluster credential add`";

/// Replaces a recognized failure of a connection to a node with its cause and the next step.
pub(crate) fn explain(error: impl Into<Error>) -> Error {
    let error = error.into();
    let explained = error.chain().find_map(|cause| recognize(cause.downcast_ref()?));
    explained.unwrap_or(error)
}

fn recognize(error: &io::Error) -> Option<Error> {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return Some(anyhow!(
            "the node closed the connection: run the command again to see whether the node \
             restarted or your client credential was revoked"
        ));
    }
    let rustls::Error::AlertReceived(alert) = error.get_ref()?.downcast_ref()? else { return None };
    match alert {
        AlertDescription::CertificateRevoked => {
            Some(anyhow!("this client credential was revoked or has expired: {REISSUE}"))
        }
        AlertDescription::CertificateExpired => {
            Some(anyhow!("this client credential has expired: {REISSUE}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(error: io::Error) -> String {
        format!("{:#}", explain(Error::new(error).context("connection error")))
    }

    #[test]
    fn rejected_credentials_name_the_next_step() {
        for (alert, cause) in [
            (AlertDescription::CertificateRevoked, "was revoked"),
            (AlertDescription::CertificateExpired, "has expired"),
        ] {
            let message = message(io::Error::other(rustls::Error::AlertReceived(alert)));
            assert!(message.contains(cause) && message.ends_with(REISSUE), "{message}");
        }
    }

    #[test]
    fn a_closed_stream_does_not_link_to_library_documentation() {
        let message = message(io::Error::new(io::ErrorKind::UnexpectedEof, "see docs.rs/rustls"));
        assert!(message.starts_with("the node closed the connection"), "{message}");
        assert!(!message.contains("rustls"), "{message}");
    }

    #[test]
    fn other_failures_keep_their_cause() {
        assert_eq!(message(io::Error::other("no route")), "connection error: no route");
    }
}

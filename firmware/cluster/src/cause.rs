//! Formats error chains for users, logs and other nodes.

use std::error::Error;

/// Formats an error followed by its causes on one line.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("the node cannot be reached")]
    struct Unreachable(#[source] std::fmt::Error);

    #[test]
    fn the_cause_follows_the_error() {
        let error = Unreachable(std::fmt::Error);
        let text = chain(&error);
        assert_eq!(text, format!("the node cannot be reached: {}", std::fmt::Error));
        assert_eq!(chain(&std::fmt::Error), std::fmt::Error.to_string());
    }
}

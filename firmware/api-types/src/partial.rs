//! Results that lack the parts of the nodes that did not answer.

/// The response header with [`Partial::unanswered`], separated by commas. It is used where the body
/// is a released array, which has no place for them.
pub const UNANSWERED_HEADER: &str = "bramble-unanswered";

/// The combined answers of several nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partial<T> {
    /// The result from the nodes that answered.
    pub value: T,
    /// The host names of the other nodes. The value is complete only if there are none.
    pub unanswered: Vec<String>,
}

/// A clause that names the nodes that did not answer; `None` if all did.
pub fn describe_unanswered(hostnames: &[String]) -> Option<String> {
    match hostnames {
        [] => None,
        [hostname] => Some(format!("node {hostname} did not answer")),
        several => Some(format!("nodes {} did not answer", several.join(", "))),
    }
}

/// Adds the nodes that may have an object to the `message` that it was not found.
pub fn qualify_missing(message: String, unanswered: &[String]) -> String {
    match describe_unanswered(unanswered) {
        Some(clause) => format!("{message}; {clause} and may have it"),
        None => message,
    }
}

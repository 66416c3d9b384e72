//! The result of an invariant check.

/// An invariant violation.
#[derive(Debug, Clone)]
pub struct Violation {
    /// The invariant's file name.
    pub invariant: &'static str,
    /// The details.
    pub text: String,
}

/// The result of an invariant check.
pub(in super::super) type CheckResult = Result<(), Violation>;

pub(in super::super) fn violation(invariant: &'static str, text: String) -> CheckResult {
    Err(Violation { invariant, text })
}

//! The result of one check.

use bramble_api_types::self_test::{SelfTestResult, SelfTestRow};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) result: SelfTestResult,
    pub(super) detail: String,
}

impl Outcome {
    pub(super) fn passed(detail: impl Into<String>) -> Self {
        Self { result: SelfTestResult::Passed, detail: detail.into() }
    }

    pub(super) fn failed(detail: impl Into<String>) -> Self {
        Self { result: SelfTestResult::Failed, detail: detail.into() }
    }

    pub(super) fn undecided(detail: impl Into<String>) -> Self {
        Self { result: SelfTestResult::Undecided, detail: detail.into() }
    }

    pub(super) fn row(self, check: &str) -> SelfTestRow {
        let detail = self.detail.replace(char::is_control, " ");
        SelfTestRow { check: check.to_owned(), result: self.result, detail }
    }
}

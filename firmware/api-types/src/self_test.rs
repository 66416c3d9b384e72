//! `/bramble/node/self-test`: an appliance's test of its own hardware.

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// A node's latest self-test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct SelfTest {
    /// Whether it has not ended yet.
    pub is_running: bool,
    /// The name of the check in progress.
    pub current: Option<String>,
    /// The checks that have ended, in order.
    pub rows: Vec<SelfTestRow>,
    /// The text of `report.txt`; empty if the node has never run a self-test.
    pub report: String,
}

/// The result of one check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct SelfTestRow {
    /// Its name.
    pub check: String,
    /// Its verdict.
    pub result: SelfTestResult,
    /// What was observed, or why nothing could be.
    pub detail: String,
}

open_enum! {
    /// The verdict of a check.
    pub enum SelfTestResult {
        /// The node did what it should.
        Passed = "passed",
        /// It did not.
        Failed = "failed",
        /// The check could not run, or says nothing on this node.
        Undecided = "undecided",
    }
}

impl SelfTestRow {
    /// The row as a line of a table, without its line break.
    pub fn line(&self) -> String {
        let result = match &self.result {
            SelfTestResult::Failed => "FAILED".to_owned(),
            other => other.to_string(),
        };
        format!("{result:<9}  {:<16}  {}", self.check, self.detail)
    }
}

//! Reads the report of `process-hub doctor`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::support::process::run;

/// The exit status of `process-hub doctor`, and its findings by check.
pub(crate) fn findings(args: &[&str]) -> (i32, BTreeMap<String, Value>) {
    let output = run(&[&["doctor", "--json"], args].concat());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let found = report["findings"].as_array().unwrap().iter();
    (
        output.status.code().unwrap(),
        found.map(|it| (it["check"].as_str().unwrap().to_owned(), it.clone())).collect(),
    )
}

//! Aids for the tests that show each check failing on a forged history.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use bytes::Bytes;

use super::config;
use crate::machine::permits::Permits;
use crate::machine::{Launch, Policy};
use crate::record::{Order, Pending, Target};

/// The text with which `run` panics.
pub(in crate::machine) fn complaint(run: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or(panic.downcast_ref::<&str>().copied());
    Some(text.unwrap_or_default().to_owned())
}

/// The first argument of each use of a macro, in all files under a folder.
pub(in crate::machine) fn names_in(path: &Path, check: &str) -> Vec<String> {
    if path.is_dir() {
        return path
            .read_dir()
            .unwrap()
            .flat_map(|entry| names_in(&entry.unwrap().path(), check))
            .collect();
    }

    let name = |rest: &str| rest.split(',').next().unwrap().trim().trim_matches('"').to_owned();
    std::fs::read_to_string(path)
        .unwrap()
        .split(&format!("{check}!("))
        .skip(1)
        .map(name)
        .collect()
}

/// Starts the activity `pay` as request 1.
pub(in crate::machine) fn pay() -> Order {
    Order::Request(1, Pending::new("pay", Bytes::new(), Target::Outside("key".into()), 0, u64::MAX).into())
}

/// The attempt 7 of that request.
pub(in crate::machine) fn launch() -> Launch {
    let mut config = config();
    config.kinds[0].activities.push(Policy::for_test("pay", 1, 1, 1));

    let permit = Permits::new(&config).take("pay").unwrap();
    Launch {
        request: 1,
        attempt: 7,
        permit,
        activity: Bytes::new(),
        key: "key".into(),
        number: 1,
        deadline_ms: 0,
    }
}

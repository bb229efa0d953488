//! Turns a panic of a simulated node into a violation with its source location.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};

use crate::oracles::seen::Violation;

thread_local! {
    static IS_EXPECTED: Cell<bool> = const { Cell::new(false) };
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records the location of panics within a simulated run instead of printing them. Other
/// panics are printed as before.
pub fn remember_panics() {
    let usual = take_hook();
    set_hook(Box::new(move |panic| {
        if IS_EXPECTED.get() {
            PLACE.set(panic.location().map(ToString::to_string));
        } else {
            usual(panic);
        }
    }));
}

/// Calls `run`. If it panics, returns the panic's location and message.
pub(crate) fn catch_panic(run: impl FnOnce()) -> Result<(), String> {
    let before = IS_EXPECTED.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(run));
    IS_EXPECTED.set(before);

    let place = PLACE.take().map(|place| format!(" at {place}")).unwrap_or_default();
    outcome.map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("panic{place}: {}", text.unwrap_or_default())
    })
}

/// The source location of the panic that caused this violation, or `None` if it is not a panic.
fn panic_location(violation: &Violation) -> Option<&str> {
    violation.text.strip_prefix("panic at ")?.split(' ').next()
}

/// Whether two violations appear to be the same defect: the same oracle and, for panics, the same location.
pub(crate) fn is_same(one: &Violation, other: &Violation) -> bool {
    one.oracle == other.oracle && panic_location(one) == panic_location(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_are_distinguished_by_location() {
        remember_panics();
        let found = |text| Violation { oracle: "ROBUST", time: 0, host: None, child: None, text };
        let [one, other] = [|| panic!("one"), || panic!("other")].map(|run: fn()| found(catch_panic(run).unwrap_err()));
        assert!(one.text.starts_with("panic at ") && one.text.ends_with(": one"), "{}", one.text);
        assert!(one.text.contains("panics.rs:") && is_same(&one, &one) && !is_same(&one, &other));
        assert!(is_same(&found("20000 steps".into()), &found("20001 steps".into())));
        assert_eq!(catch_panic(|| ()), Ok(()));
    }
}

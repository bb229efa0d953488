//! Notes the alarms and results that a stored turn has made possible, or has handled.

use process_hub_durable::__private::simulation::{Applied, Cause, Order, Pending};

use super::story::request;
use crate::paths::PathCoverage;

impl PathCoverage {
    pub(super) fn stored(&mut self, kind: &str, turn: &Applied) {
        let alarm = |name| format!("the alarm \"{name}\" of {kind}");
        let result = |pending: &Pending, is_ok| {
            format!("a {} of {} in {kind}", if is_ok { "success" } else { "final failure" }, request(pending))
        };
        for order in &turn.orders {
            match order {
                Order::SetAlarm { name, .. } => self.add(alarm(name), false),
                Order::Request(_, it) => {
                    for is_ok in [true, false] {
                        self.add(result(it, is_ok), false);
                    }
                }
                _ => {}
            }
        }

        match &turn.cause {
            Cause::Alarm(name) => self.add(alarm(name), true),
            Cause::Result(_, pending) => self.add(result(pending, matches!(pending.result(), Some(Ok(_)))), true),
            _ => {}
        }
    }
}

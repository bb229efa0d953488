//! The simulation of `docs/durable/tutorial.md`: it finds the tutorial's bug, and passes after the fix.

#![allow(dead_code, unreachable_pub, clippy::duplicate_mod, reason = "the tutorial's crates are modules here")]

#[path = "../../../../hub/tests/manual/tests/tickets/flawed.rs"]
mod flawed;
#[path = "../../../../hub/tests/manual/tests/tickets/lib.rs"]
mod lib;

mod before_the_fix {
    use super::flawed as tickets;
    include!("scenario.rs");

    #[test]
    fn a_seat_gets_two_tickets() {
        let report = simulation().shrink_runs(0).try_run(sell).unwrap_err().to_string();
        assert!(report.contains("has a ticket for another buyer's seat"), "{report}");
    }
}

mod after_the_fix {
    use super::lib as tickets;
    include!("scenario.rs");

    #[test]
    fn each_ticket_is_for_its_buyers_seat() {
        simulation().run(sell);
    }
}

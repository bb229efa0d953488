//! One poller, without a cluster or a socket.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::stream;
use pollers::feed::{Feed, Reading};
use pollers::poller::{BACK_OFF, Poller, PollerTestCalls, Totals};
use process_hub::testing::TestChild;

/// Each connection repeats the latest reading, brings a new one, and ends.
fn poller() -> TestChild<Poller> {
    let latest = AtomicU64::new(0);
    let feed = Feed::new(move |_, _| {
        let old = latest.fetch_add(1, Ordering::Relaxed);
        stream::iter([old, old + 1].map(|number| Ok(Reading { number, value: 10 })))
    });
    TestChild::start_with("dev0", (), |hub| hub.resource(feed)).unwrap()
}

#[test]
fn a_poller_connects_again_and_counts_no_reading_twice() {
    let mut poller = poller();
    poller.advance(BACK_OFF * 2);
    assert_eq!(poller.totals(), Totals { last: 3, count: 3, sum: 30 });
}

#[test]
fn the_totals_outlive_a_move() {
    let mut poller = poller();
    poller.hand_over().unwrap();
    assert_eq!(poller.totals(), Totals { last: 2, count: 2, sum: 20 });
}

#[test]
fn an_aborted_move_during_a_back_off_doubles_no_connection() {
    let mut poller = poller();
    poller.abort_handover().unwrap();
    poller.advance(BACK_OFF);
    assert_eq!(poller.totals().count, 3);
}

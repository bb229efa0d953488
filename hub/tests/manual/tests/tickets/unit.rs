use std::sync::Arc;

use process_hub::durable::testing::TestChild;
use tickets::mail::{Console, Mailer};
use tickets::{SEATS, Show, ShowTestCalls};

#[test]
fn a_show_sells_out() {
    let mut show = TestChild::<Show>::new("hamlet").with_resource::<Mailer>(Arc::new(Console));
    for seat in 1..=SEATS {
        assert_eq!(show.buy(format!("buyer{seat}")), Ok(seat));
    }
    assert!(show.buy("late".into()).is_err());
    assert_eq!(show.sold(), SEATS);
}

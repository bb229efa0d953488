use std::sync::Arc;

use process_hub_durable::testing::TestChild;
use tickets::mail::{Console, Mailer};
use tickets::{SEATS, Show, Step};

#[test]
fn a_show_sells_out() {
    let mut show = TestChild::<Show>::new("hamlet").with_resource::<Mailer>(Arc::new(Console));
    for seat in 1..=SEATS {
        assert_eq!(show.call(Step::Buy(format!("buyer{seat}"))), Ok(seat));
    }
    assert!(show.call(Step::Buy("late".into())).is_err());
    assert_eq!(show.query(()), Ok(SEATS));
}

use super::*;
use crate::Migration;
use crate::event_loop::OPEN_WHILE_FROZEN;
use crate::testing::support::{Ask, Counter, id, moves};

#[tokio::test(start_paused = true)]
async fn open_route_to_frozen_child_is_caught() {
    assert_eq!(moves::lost_notes(Migration::hot_swap(), 0).await, 0);
    OPEN_WHILE_FROZEN.set(true);
    let lost = moves::lost_notes(Migration::hot_swap(), 0).await;
    OPEN_WHILE_FROZEN.set(false);
    assert!(lost > 0);
}

#[test]
fn routes_respect_queued_messages_and_the_lease() {
    let routes = Routes::new(7);
    let open = || routes.open(&id("c"), (TypeId::of::<Counter>(), 0), 1, &Arc::default(), &Default::default());
    let send = |now| routes.send::<Counter, _>(&id("c"), Time(now), Ask::Get, |_, _, _| ());
    routes.serve_until(Time(10));

    let queued = send(0).unwrap_err();
    assert!(!open());

    drop(queued);
    assert!(open());
    assert!(send(9).is_ok());
    assert!(send(10).is_err());
    assert_eq!(routes.close(&id("c")), Some(1));
    assert!(send(9).is_err());
}

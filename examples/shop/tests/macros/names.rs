//! A kind's own names keep their meaning, although the library has the same names.

use process_hub::prelude::*;

#[allow(clippy::wildcard_imports, reason = "only a glob can clash with the prelude")]
use self::model::*;

mod model {
    pub(super) type Role = u32;
}

#[derive(Default)]
struct Waiter(Role);

#[process_hub::child(kind = "waiter", handover = false)]
impl Waiter {
    #[call]
    fn with_backpressure(&mut self) -> u32 {
        self.begin_serving(3);
        self.0
    }

    fn begin_serving(&mut self, role: Role) {
        self.0 += role;
    }
}

#[tokio::test]
async fn a_call_and_a_helper_may_have_names_of_the_library() {
    let (_node, hub): (_, Hub) = super::start(process_hub::HubBuilder::child::<Waiter>).await;
    let waiter = hub.get_or_start::<Waiter>("w", ()).await.unwrap().with_timeout(super::TIMEOUT);
    assert_eq!(waiter.with_backpressure().await.unwrap(), 3);
}

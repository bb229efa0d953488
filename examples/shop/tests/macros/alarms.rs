//! The checks of a release know the names of alarms.

use process_hub::durable::release::{Release, Types};
use process_hub::durable::store::Memory;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use super::{TIMEOUT, start_on};

macro_rules! releases {
    ($($kind:ident: #[$marker:meta] $alarm:ident,)*) => {$(
        #[derive(Default, Serialize, Deserialize)]
        struct $kind;

        #[process_hub::durable(kind = "loan")]
        impl $kind {
            #[call]
            fn lend(&mut self, ctx: &mut Turn<Self>) {
                ctx.set_alarm("remind", 10 * TIMEOUT);
            }

            #[$marker]
            fn $alarm(&mut self) {}

            #[cfg(any())]
            #[alarm(name = "remind")]
            fn absent(&mut self) {}
        }
    )*};
}

releases! {
    Deployed: #[alarm] remind,
    Renamed: #[alarm] notify,
    Aliased: #[alarm(alias = "remind")] notify,
}

fn release<D: Durable>() -> Release {
    Release::new().kind(Types::<D>::new())
}

#[tokio::test]
async fn a_renamed_alarm_fails_both_checks_unless_it_keeps_its_name() {
    let store = Memory::default();
    let last = release::<Deployed>().describe().unwrap();
    let (_node, hub) = start_on(store.clone(), |hub| hub.durable::<Deployed>()).await;
    hub.durable_ref::<Deployed>("a")
        .unwrap()
        .with_timeout(TIMEOUT)
        .lend()
        .await
        .unwrap();

    for (this, place) in [(release::<Renamed>(), Some("loan/alarm/remind")), (release::<Aliased>(), None)] {
        for result in [this.check(&last), this.check_store(&store, "test").await.unwrap().result] {
            assert_eq!(result.as_ref().err().map(|problems| problems.list()[0].place.as_str()), place);
        }
    }
}

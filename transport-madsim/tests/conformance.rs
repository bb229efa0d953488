//! The conformance test of runtimes and transports, on madsim.

#![allow(clippy::unwrap_used, reason = "a test")]

use process_hub::conformance;
use process_hub_madsim::{Madsim, MadsimTcp, simulate};

#[test]
fn madsim_conforms() {
    for seed in 0..3 {
        let outcome = simulate(seed, || async {
            let machine = madsim::runtime::Handle::current()
                .create_node()
                .ip([10, 0, 0, 1].into())
                .build();
            // Not port 0: madsim gives such a listener the port that it also gives to the next dial. Once the listener is
            // gone, that dial connects to itself.
            let node = |name| (MadsimTcp, if name == "n1" { "10.0.0.1:7401" } else { "10.0.0.1:7402" });
            let test = conformance::run(Madsim::current(), madsim::time::sleep, node);
            machine.spawn(test).await.unwrap()
        });
        outcome.unwrap();
    }
}

//! The conformance test of runtimes and transports, on turmoil.

use std::time::Duration;

use process_hub::conformance;
use process_hub_testkit::turmoil::{Turmoil, TurmoilTcp};

#[test]
fn turmoil_conforms() -> turmoil::Result {
    for seed in 0..3 {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(3_600))
            .build();
        sim.client("host", async move {
            Ok(conformance::run(Turmoil::seeded(seed), tokio::time::sleep, |_| (TurmoilTcp, "host:0")).await?)
        });
        sim.run()?;
    }

    Ok(())
}

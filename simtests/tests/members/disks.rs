//! Nodes that restart from their saved state.

use process_hub_simtests::decisions::*;

/// S11: an incarnation raises its boot and dies before saving. The next rises above the same boot, and must not
/// collide.
#[test]
fn raised_boot_numbers_do_not_collide() {
    let mut script = Script::new(107, 2);
    script.setup(|setup| (setup.disks, setup.disks_lag) = (true, true));
    script.at(0).boot("n2");
    script.start("n2", &["c18"]).save("n2").switch_off("n2");
    script.boot_lower("n2").boot("n1");
    script.at(12_000).switch_off("n2").boot_lower("n2");
    script.until(1_751_574);
    script.assert_holds();
}

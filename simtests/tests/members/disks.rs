//! Nodes that restart from their saved state.

use process_hub_simtests::decisions::*;

/// A node restarts with a boot number (the id of an incarnation) that is too low. It raises the number above the one
/// that its peer knows, and dies before saving it. Its next incarnation does the same, and must not end up with the
/// same number.
#[test]
fn raised_boot_numbers_do_not_collide() {
    let mut script = Script::new(107, 2);
    script.setup(|setup| {
        setup.disks = true;
        setup.disks_lag = true;
    });
    script.at(0).boot("n2");
    script.start("n2", &["c18"]).save("n2").switch_off("n2");

    script.boot_lower("n2").boot("n1");
    script.at(12_000).switch_off("n2").boot_lower("n2");
    script.until(1_751_574);
    script.assert_holds();
}

/// After restoring from disk, a node waits for the other nodes and runs no child yet. A brief simulation, which ends
/// early once the nodes agree, must not mistake this wait for convergence.
#[test]
fn a_brief_run_waits_for_a_lone_restored_node() {
    let mut script = Script::new(1, 2);
    script.set("recovery_grace", "20s").setup(|setup| {
        setup.disks = true;
        setup.brief = true;
        setup.long_quiet = false;
    });

    script.at(0).boot("n1").boot("n2");
    script.at(4_000_000).start("n1", &["c0"]);
    script.at(5_000_000).crash("n1").crash("n2").heal_without(&["n1"], &["n2"], &[]);
    script.assert_holds();
}

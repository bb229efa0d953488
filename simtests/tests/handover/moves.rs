//! How children move.

use process_hub_simtests::decisions::*;

/// An operator moves a child, and minutes later a node joins, so the child needs a second copy. The finished move must
/// not keep that copy from starting (invariant USABLE in `simtests/README.md`).
#[test]
fn finished_move_does_not_block_a_joiner() {
    let mut script = Script::new(2089, 3);
    script.set("concurrent_moves", "2");
    script.set("redundancy", "every-second 1");
    script.at(0).boot("n1");
    script.at(0).boot("n3");

    script.at(0).act(Act::Start {
        host: 0,
        children: vec![Declared { child: 4, version: 7, restart: Restarts::Permanent, tagged: false }],
        wait: false,
        timeout: 1321097,
        check_existing: true,
        rollback: true,
        mapped: 0,
    });

    script.at(3000).migrate("n3", "c4", "n1", 65131);
    script.at(3000).heal_without(&["n1", "n2", "n3"], &[], &[]);
    script.assert_holds();
}

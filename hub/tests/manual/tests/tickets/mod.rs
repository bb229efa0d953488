//! The program and the unit test of `docs/durable/tutorial.md`, before and after its fix. `cli/tests/guide` compares the
//! page with these files, and `crates/testkit/tests/tickets` has the simulation.

#![allow(dead_code, unreachable_pub, clippy::duplicate_mod, reason = "the tutorial's crates are modules here")]

// With `path`, both find their module `mail` in this directory.
#[path = "flawed.rs"]
mod flawed;
#[path = "lib.rs"]
mod lib;

mod before_the_fix {
    use super::flawed as tickets;
    include!("unit.rs");
}

mod after_the_fix {
    use super::lib as tickets;
    include!("unit.rs");
}

mod program {
    use super::lib as tickets;
    include!("main.rs");

    #[test]
    fn seats_and_keys_survive_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        for (buyer, seat) in [("ann", 1), ("bob", 2)] {
            // Dropping the runtime ends the node without a leave.
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let node = Node::builder("n1").start().await.unwrap();
                let hub = open(&node, Sqlite::open(dir.path().join("tickets.db"))).await.unwrap();
                assert_eq!(buy(&hub, &format!("hamlet {buyer}")).await.unwrap(), format!("{buyer} has seat {seat}"));
                assert_eq!(buy(&hub, "hamlet ann").await.unwrap(), "ann has seat 1");
            });
        }
    }
}

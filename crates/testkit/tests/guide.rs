//! The code that `docs/core/simulate-your-cluster.md` and `simulate-a-service.md` show, with `first.rs` and `clients.rs`.
//! The last test checks that the guide matches these files.

use std::sync::Arc;

use process_hub::turmoil::Simulation;

trait Store: Send + Sync {}

#[derive(Default)]
struct FakeStore;

impl Store for FakeStore {}

#[test]
fn a_cluster_starts_with_a_shared_fake() {
    let simulation = Simulation::of(|hub| hub).seeds(0..1);
    let simulation = simulation.resources(|hub, machine| hub.resource::<Arc<dyn Store>>(machine.shared::<FakeStore>()));
    assert_eq!(simulation.run(|cluster| async move { cluster.quiet().await }).seeds, 1);
}

#[test]
fn guide_snippets_match_this_file() {
    let bare = |text: &str| text.split_whitespace().collect::<String>();
    // The later examples are the pollers', which transport-madsim tests.
    let (rest, _) = include_str!("../../../docs/core/simulate-a-service.md")
        .split_once("## Hubs and hosts")
        .unwrap();
    let page = [include_str!("../../../docs/core/simulate-your-cluster.md"), rest].concat();
    let code = bare(include_str!("guide.rs")) + &bare(include_str!("clients.rs"));
    let blocks: Vec<_> = page
        .split("```rust,ignore")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert_eq!(blocks.len(), 3);

    // The guide shows the first test with madsim's imports, and transport-madsim runs that form.
    let without_imports = |code: &str| code.split_once("\n/// ").unwrap().1.trim().to_owned();
    assert_eq!(without_imports(blocks[0]), without_imports(include_str!("first.rs")));

    for block in &blocks[1..] {
        assert!(code.contains(&bare(block)), "{block}");
    }
}

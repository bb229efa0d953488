//! Reads arbitrary bytes as a hub's saved children, and as its `SavedState` (the decisions of operators). Reading
//! must not panic, and the result must survive a round trip. A node that restores the result must pass the checks of
//! [`Host`] and settle.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, NodeConfig};
use process_hub_typed::core::driver::testing::{Host, hub, name};
use process_hub_typed::core::driver::{Input, Request};
use process_hub_typed::core::id::ChildId;
use process_hub_typed::core::saved::apply_changes;
use process_hub_typed::saved::{SavedFile, SavedPart, SavedState, SavedWriter, StateFile};

/// Checks one fuzz input. If the first byte is odd, the remaining bytes are decoded directly as a `SavedPart` or a
/// `SavedState`, so they need no valid checksum. Otherwise the input is read as a whole file.
pub fn run(bytes: &[u8]) {
    let Some((sort, rest)) = bytes.split_first() else { return };
    let state = match sort % 2 {
        0 => StateFile::read(bytes).ok().map(|file| file.state),
        _ => SavedState::decode(rest).ok(),
    };
    if let Some(state) = state {
        let mut file = Vec::new();
        StateFile::write(&mut file, "c", &state).expect("a parsed state can be written");
        assert_eq!(StateFile::read(&file).map(|file| file.state).as_ref(), Ok(&state));
        restore_state(state);
    }

    let parts = match sort % 2 {
        0 => SavedFile::read(bytes).map(|file| file.parts).unwrap_or_default(),
        _ => SavedPart::decode(rest).into_iter().collect(),
    };
    if parts.is_empty() {
        return;
    }

    let mut writer = SavedWriter::begin(Vec::new(), "c").expect("room in memory");
    for part in &parts {
        writer.part(part).expect("a parsed part can be written");
    }

    if let Ok(file) = SavedFile::read(&writer.into_inner()) {
        assert_eq!(file.parts, parts);
    }

    // A lone change needs a snapshot to apply to.
    let parts = if parts[0].is_change() {
        apply_changes([empty_snapshot(), parts].concat())
    } else {
        parts
    };
    restore(parts);
}

fn empty_snapshot() -> Vec<SavedPart> {
    let mut host = Host::new(NodeConfig::new(name("n1"), "n1"), 1);
    host.ask(Request::open_hub(HubConfig::new(hub())));
    let hub = host.node.hub(&hub()).expect("the hub is open");
    hub.save_part(&mut hub.begin_saving()).into_iter().collect()
}

fn restore_state(state: SavedState) {
    let mut host = Host::new(NodeConfig::new(state.by().node.clone(), "n1"), 1);
    let config = HubConfig { first_start: true, ..HubConfig::new(state.hub().clone()) };
    host.step(Input::Disk { hub: state.hub().clone(), last: Some(Box::new(state)) });
    host.ask(Request::open_hub(config));
    host.run_to(host.now + Duration::from_secs(5));
    assert_eq!((host.open_requests(), host.node.hubs().count()), (0, 1));
}

fn restore(parts: Vec<SavedPart>) {
    let mut host = Host::new(NodeConfig::new(name("n1"), "n1"), 1);
    host.ask(Request::open_hub(HubConfig { first_start: true, ..HubConfig::new(hub()) }));
    for part in parts {
        host.ask(Request::Restore { hub: hub(), part: Box::new(part) });
    }

    // Run through the recovery grace period, plus some time for the children that start after it.
    for _ in 0..60 {
        host.run_to(host.now + Duration::from_millis(250));
        while let Some(due) = host.due.pop_front() {
            host.answer(due, 0);
        }
    }
    assert_eq!(host.open_requests(), 0);

    let hub = host.node.hub(&hub()).expect("the hub is open");
    assert!(hub.is_settled(), "{} moves", hub.migrations());

    let mut saving = hub.begin_saving();
    let parts: Vec<SavedPart> = std::iter::from_fn(|| hub.save_part(&mut saving)).collect();
    let names: BTreeSet<&ChildId> = parts.iter().flat_map(SavedPart::children).map(|spec| &spec.id).collect();
    assert!(
        names
            .into_iter()
            .eq(hub.registry().iter().map(|(id, _)| id).collect::<BTreeSet<_>>()),
        "exactly the declared children are saved"
    );
}

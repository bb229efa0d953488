//! The structs and enums of `process_hub_viewer`.

use std::collections::BTreeMap;

use process_hub_viewer::{
    About, Act, Beside, Fate, History, HistoryError, Instance, Lane, Line, Phase, Pin, Sent, Step, Story, What,
};
use promise_4e9edfe::{enums, fields, structs, variants};

structs! {
    History {
        format: String, version: u32, title: String, key: String, repeat: String, about: String, late_after: u64,
        end: u64, phases: Vec<Phase>, lanes: Vec<Lane>, cuts: Vec<(u32, u32)>, first_step: u64, steps: Vec<Step>,
        first_message: u64, messages: Vec<Sent>, violations: Vec<Pin>, beside: Option<Box<Beside>>,
    }
    Beside { without: Vec<String>, parts: u64, history: History }
    Phase { t: u64, name: String }
    Lane {
        name: String, remote: bool, up: bool, paused: bool, state: BTreeMap<String, String>, instances: Vec<Instance>,
    }
    Instance { hub: String, seq: u64, child: String, role: String, token: String, since: u64, up: bool }
    Step {
        t: u64, lane: u32, what: What, text: String, message: Option<u64>, peer: Option<u32>, hub: String,
        seq: Option<u64>, acts: Vec<Act>, state: BTreeMap<String, Option<String>>,
    }
    Sent {
        t: u64, from: u32, to: u32, step: Option<u64>, fate: Fate, until: Option<u64>, handled: Option<u64>,
        chatter: bool, sort: String, text: String, why: Option<String>,
    }
    Pin { t: u64, step: u64, lane: Option<u32>, rule: String, child: Option<String>, text: String }
    About {
        title: String, key: String, repeat: String, about: String, late_after: u64, lanes: Vec<(String, bool)>,
        most_steps: usize,
    }
}

enums! {
    What { Boot, Crash, Pause, Resume, Cut, Heal, Up, Down, Tick, Message, Link, Request, Started, Ended, Child, Other }
    Act {
        Start { child: String, hub: String, seq: u64, role: String, token: String },
        Stop { child: String, hub: String, seq: u64, why: String },
        Role { child: String, hub: String, seq: u64, role: String, token: String }, Reply { text: String },
        Hook { text: String }, Other { text: String },
    }
    Fate { UnderWay, Arrived, Late, Lost, Copy, Unknown }
}

variants! {
    HistoryError {
        Json(serde_json::Error), Format(String), Version(u32),
        Dangling { place: String, what: &'static str, number: u64 },
    }
}

fields! {
    Story { promise: String, lines: Vec<Line> }
    Line { t: u64, step: u64, text: String, fault: bool }
}

//! A builder for hand-written runs: a list of actions and their times.
//!
//! ```
//! use process_hub_simtests::decisions::Script;
//!
//! let mut script = Script::new(7, 3);
//! script.set("stop_timeout", "500ms").set("partition", "divergence");
//! script.at(0).boot("n1").boot("n2").boot("n3");
//! script.at(1_000_000).start("n1", &["c0", "c1"]);
//! script.at(2_000_000).cut("n1", "n2").cut("n2", "n1");
//! script.at(2_500_000).stop("n2", &["c0"]);
//! script.at(4_000_000).heal(&["n1", "n2", "n3"]);
//! script.assert_holds();
//! ```

use super::{Burst, Decisions, Setup};
use crate::base::{HostId, SECOND, host_name};
use crate::world::act::{Act, Decision, Declared, Operation, Restarts};
use crate::world::quirks::Quirk;

/// A builder for a hand-written run.
#[derive(Clone, Debug)]
pub struct Script {
    decisions: Decisions,
    now: u64,
    last_number: u64,
}

fn host(name: &str) -> HostId {
    host_name::number(name).unwrap_or_else(|error| panic!("{error}"))
}

fn hosts(names: &[&str]) -> Vec<HostId> {
    names.iter().copied().map(host).collect()
}

fn child(name: &str) -> usize {
    let number = name.strip_prefix('c').and_then(|digits| digits.parse().ok());
    number.unwrap_or_else(|| panic!("`{name}` is no child: they are called c0, c1 and so on"))
}

fn children(names: &[&str]) -> Vec<usize> {
    names.iter().copied().map(child).collect()
}

/// The timeout of a script's starts and stops, in microseconds.
const TIMEOUT: u64 = 5 * SECOND;

impl Script {
    /// Creates a run of `nodes` nodes with default settings. The seed determines delays and similar details.
    ///
    /// All methods panic on invalid names. Invalid settings cause a panic when the script runs.
    #[must_use]
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            decisions: Decisions::new(Setup::plain(seed, nodes), Vec::new(), Vec::new()),
            now: 0,
            last_number: 0,
        }
    }

    /// Changes the setup, for options other than the hub's settings.
    pub fn setup(&mut self, change: impl FnOnce(&mut Setup)) -> &mut Self {
        change(&mut self.decisions.setup);
        self
    }

    /// Sets one of the settings of the hub.
    pub fn set(&mut self, field: &str, value: &str) -> &mut Self {
        self.decisions.setup.hub.insert(field.to_owned(), value.to_owned());
        self
    }

    /// Sets one of the settings that the hub has until it is [reconfigured](Script::reconfigure).
    pub fn set_before(&mut self, field: &str, value: &str) -> &mut Self {
        self.decisions
            .setup
            .hub_before
            .get_or_insert_default()
            .insert(field.to_owned(), value.to_owned());
        self
    }

    /// Sets the time of the following actions, in microseconds. Panics if it is earlier than the current one.
    pub fn at(&mut self, time: u64) -> &mut Self {
        assert!(time >= self.now, "{time} lies before {}", self.now);
        self.now = time;
        self
    }

    /// Adds an action at the current time.
    pub fn act(&mut self, act: Act) -> &mut Self {
        let fault = u32::try_from(self.decisions.decisions.len()).unwrap_or(0);
        // Actions after `Act::Heal`, which ends all faults, belong to the convergence stage. They do not extend the
        // fault stage.
        if !self.decisions.heals() {
            self.decisions.setup.faults_until = self.now;
        }
        self.decisions.decisions.push(Decision { at: self.now, fault, act });
        self
    }

    /// The process of a node starts.
    pub fn boot(&mut self, node: &str) -> &mut Self {
        self.act(Act::Boot { host: host(node), lower: false })
    }

    /// Starts the process of a node with a lower boot number than its last one, as if its clock had stepped back.
    pub fn boot_lower(&mut self, node: &str) -> &mut Self {
        self.act(Act::Boot { host: host(node), lower: true })
    }

    /// The process of a node ends at once.
    pub fn crash(&mut self, node: &str) -> &mut Self {
        self.act(Act::Crash { host: host(node), silent: false })
    }

    /// Switches a machine off, without closing its connections.
    pub fn switch_off(&mut self, node: &str) -> &mut Self {
        self.act(Act::Crash { host: host(node), silent: true })
    }

    /// Makes a node leave the cluster gracefully within `deadline` microseconds.
    pub fn leave(&mut self, node: &str, deadline: u64) -> &mut Self {
        self.act(Act::Leave { host: host(node), deadline, hub_only: false })
    }

    /// Crashes a node and restarts it at once with different hub settings.
    pub fn skew(&mut self, node: &str) -> &mut Self {
        self.act(Act::Skew { host: host(node) })
    }

    /// Crashes a node and restarts it at once with child types that cannot decode the arguments of some children.
    pub fn retype(&mut self, node: &str) -> &mut Self {
        self.act(Act::Retype { host: host(node) })
    }

    /// Restarts a node with another wire encoding. `encoding` is the offset from the initial version.
    pub fn upgrade(&mut self, node: &str, encoding: i8) -> &mut Self {
        self.act(Act::Upgrade { host: host(node), encoding })
    }

    /// Configures the setting `field` as `value` on one node, from that node's next start on.
    pub fn wish(&mut self, node: &str, field: &str, value: &str) -> &mut Self {
        self.act(Act::Wish { host: host(node), field: field.to_owned(), value: value.to_owned() })
    }

    /// An operator changes a shared setting for the whole hub, through `node`.
    pub fn order(&mut self, node: &str, field: &str, value: &str) -> &mut Self {
        self.act(Act::Set { host: host(node), field: field.to_owned(), value: value.to_owned() })
    }

    /// Ends all processes. Later boots use the settings of [`Script::set`] instead of those of [`Script::set_before`].
    pub fn reconfigure(&mut self) -> &mut Self {
        self.act(Act::Reconfigure)
    }

    /// A node saves the declared children that it knows of.
    pub fn save(&mut self, node: &str) -> &mut Self {
        self.act(Act::Save { host: host(node) })
    }

    /// Kills a node that is leaving.
    pub fn kill_leaver(&mut self, node: &str) -> &mut Self {
        self.act(Act::KillLeaver { host: host(node) })
    }

    /// Stalls a node for `span` microseconds.
    pub fn pause(&mut self, node: &str, span: u64) -> &mut Self {
        self.act(Act::Pause { host: host(node), span })
    }

    /// Holds back all frames from `from` to `to`.
    pub fn cut(&mut self, from: &str, to: &str) -> &mut Self {
        self.act(Act::Cut { from: host(from), to: host(to) })
    }

    /// Lets frames flow from `from` to `to` again.
    pub fn uncut(&mut self, from: &str, to: &str) -> &mut Self {
        self.act(Act::Uncut { from: host(from), to: host(to) })
    }

    /// Multiplies the delay of frames from `from` to `to` by `factor`.
    pub fn slow_link(&mut self, from: &str, to: &str, factor: u64) -> &mut Self {
        self.act(Act::SlowLink { from: host(from), to: host(to), factor })
    }

    /// Makes a node spend `service` microseconds on each input.
    pub fn slow_node(&mut self, node: &str, service: u64) -> &mut Self {
        self.act(Act::SlowNode { host: host(node), service })
    }

    /// The connection of two nodes breaks.
    pub fn disconnect(&mut self, from: &str, to: &str) -> &mut Self {
        self.act(Act::Disconnect { from: host(from), to: host(to) })
    }

    /// Keeps the queue from `from` to `to` full for `span` microseconds.
    pub fn congest(&mut self, from: &str, to: &str, span: u64) -> &mut Self {
        self.act(Act::Congest { from: host(from), to: host(to), span })
    }

    /// Ends all faults. The nodes in `survivors` are up and connected from now on; the others are cut off for good.
    pub fn heal(&mut self, survivors: &[&str]) -> &mut Self {
        self.heal_without(survivors, &[], &[])
    }

    /// Like [`Script::heal`], but also crashes the nodes in `crashed` and switches off those in `silenced`.
    pub fn heal_without(&mut self, survivors: &[&str], crashed: &[&str], silenced: &[&str]) -> &mut Self {
        let survivors = hosts(survivors);
        let crashed = hosts(crashed);
        let silenced = hosts(silenced);
        self.act(Act::Heal { core: survivors, crashed, silenced })
    }

    /// A caller starts permanent children through `node` and waits for the result. Each start gets a unique version
    /// number, by which the oracles recognise it.
    pub fn start(&mut self, node: &str, names: &[&str]) -> &mut Self {
        let declared = |child| {
            self.last_number += 1;
            Declared { child, version: self.last_number, restart: Restarts::Permanent, tagged: false }
        };
        let children = children(names).into_iter().map(declared).collect();
        let host = host(node);
        self.act(Act::Start {
            host,
            children,
            wait: true,
            timeout: TIMEOUT,
            check_existing: false,
            rollback: false,
            mapped: 0,
        })
    }

    /// A caller stops children and waits.
    pub fn stop(&mut self, node: &str, names: &[&str]) -> &mut Self {
        self.act(Act::Stop { host: host(node), children: children(names), wait: true, timeout: TIMEOUT })
    }

    /// A caller sends a [`Burst`] of `count` messages with `bytes` each.
    pub fn burst(&mut self, node: &str, name: &str, count: u64, bytes: usize, waits: bool) -> &mut Self {
        let burst = Burst { first: self.last_number + 1, count, bytes, waits };
        self.last_number += count;
        self.act(Act::Burst { host: host(node), child: child(name), burst })
    }

    /// An operator migrates a child to the node `to`.
    pub fn migrate(&mut self, node: &str, name: &str, to: &str, timeout: u64) -> &mut Self {
        self.act(Act::Migrate { host: host(node), child: child(name), to: host(to), timeout })
    }

    /// An operator drains a node.
    pub fn drain(&mut self, node: &str, deadline: u64) -> &mut Self {
        self.act(Act::Drain { host: host(node), deadline })
    }

    /// An operator applies an operation, such as a cordon or a pause, at a node.
    pub fn operate(&mut self, node: &str, operation: Operation) -> &mut Self {
        self.act(Act::Operate { host: host(node), what: operation })
    }

    /// Adds a quirk: a single mishap, such as a failed start. `kind` is its name in recorded decisions. It strikes at
    /// the `nth` opportunity (from 0) on `node` for the child or peer `of`.
    pub fn quirk(&mut self, kind: &str, node: &str, of: &str, nth: u32) -> &mut Self {
        let kind = serde_json::from_value(serde_json::Value::from(kind));
        let kind = kind.unwrap_or_else(|error| panic!("nothing goes out of the ordinary like that: {error}"));
        self.decisions
            .quirks
            .push(Quirk { what: kind, host: host(node), of: of.into(), nth });
        self
    }

    /// Sets the time at which the run ends if it has no final phase free of faults (see [`Script::heal`]).
    pub fn until(&mut self, time: u64) -> &mut Self {
        self.at(time).decisions.setup.faults_until = time;
        self
    }

    /// The decisions so far.
    #[must_use]
    pub fn decisions(&self) -> &Decisions {
        &self.decisions
    }
}

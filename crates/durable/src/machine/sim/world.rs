//! The virtual clock, and the nodes: passes inputs to their hosts, and their effects to the models.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use process_hub_typed::core::Time;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha12Rng;

use super::activities::Offer;
use super::callbacks::{Callback, Script};
use super::callers::Errand;
use super::ledger::Ledger;
use super::memory::Memory;
use super::operating::Pace;
use super::store::Store;
use super::story::{Setting, Weather};
use super::{MINUTE, SECOND};
use crate::machine::repeat::Numbers;
use crate::machine::{Address, CallId, Control, Controller, Effect, Host, Input, Maintenance, Now, Ticket};
use crate::record::AttemptId;
use crate::store::{Version, Written};

/// The true wall clock at the start of a run.
pub(super) const EPOCH_MS: u64 = 1_800_000_000_000;
/// A run with more events than this is in a loop.
const MOST_EVENTS: u64 = 2_000_000;
/// The shards move between nodes in these groups.
pub(super) const GROUPS: [RangeInclusive<u8>; 4] = [0..=63, 64..=127, 128..=191, 192..=255];

/// Identifies one incarnation of a node.
pub(super) type Boot = u64;
type Action = Box<dyn FnOnce(&mut World)>;

/// Whether a node serves its shards as a stand-in.
pub(super) fn stands_in(boot: Boot) -> bool {
    boot % 7 == 3
}

pub(super) struct Node {
    pub(super) host: Host,
    controller: Controller,
    /// How far the node's wall clock is ahead.
    pub(super) skew_ms: i64,
    tick_at: Option<u64>,
    pub(super) numbers: Numbers,
    /// How many of its deliveries are under way.
    pub(super) deliveries: usize,
    pub(super) memory: Memory,
    /// How many attempts of each activity it runs.
    pub(super) running: BTreeMap<&'static str, usize>,
    pub(super) paces: BTreeMap<&'static str, Pace>,
    pub(super) is_stopping: bool,
    pub(super) is_ending: bool,
}

pub(super) struct World {
    pub(super) now: u64,
    pub(super) random: ChaCha12Rng,
    agenda: BTreeMap<(u64, u64), Action>,
    /// How many events have been planned. It also provides unique numbers.
    pub(super) events: u64,
    is_traced: bool,
    /// Whether handlers reject messages.
    pub(super) has_rejections: bool,
    /// Whether an operator erases children.
    pub(super) has_erasures: bool,
    /// Whether the run ends with a further chapter, in which a child gets more replies than it has room for.
    pub(super) gathers_replies: bool,
    /// The nodes have had nothing to do since this time.
    pub(super) busy_until: u64,
    pub(super) setting: Setting,
    pub(super) weather: Weather,
    pub(super) nodes: BTreeMap<Boot, Node>,
    /// The nodes that host each of the [`GROUPS`].
    pub(super) holders: [Vec<Boot>; 4],
    pub(super) store: Store,
    pub(super) ledger: Ledger,
    pub(super) scripts: Vec<Script>,
    pub(super) attempts: BTreeMap<CallId, Errand>,
    /// The attempts of activities that have not ended.
    pub(super) running: BTreeMap<AttemptId, (Boot, Address, Offer)>,
    pub(super) lookups: BTreeMap<Ticket, Callback>,
}

impl World {
    pub(super) fn new(seed: u64, has_requests: bool) -> Self {
        let mut random = ChaCha12Rng::seed_from_u64(seed);
        let mut setting = Setting::draw(&mut random, seed % 4 == 3, has_requests);
        setting.config.sizes.stripes = [4, 1, 2][(seed % 3) as usize];

        Self {
            now: 0,
            random,
            agenda: BTreeMap::new(),
            events: 0,
            is_traced: std::env::var_os("SIM_TRACE").is_some(),
            has_rejections: matches!(seed % 5, 1 | 3),
            has_erasures: matches!(seed % 16, 11 | 14),
            gathers_replies: has_requests && setting.has_rows && setting.children.len() >= 8 && seed % 8 >= 6,
            busy_until: 0,
            ledger: Ledger::new(&setting),
            setting,
            weather: Weather::default(),
            nodes: BTreeMap::new(),
            holders: Default::default(),
            store: Store::default(),
            scripts: Vec::new(),
            attempts: BTreeMap::new(),
            running: BTreeMap::new(),
            lookups: BTreeMap::new(),
        }
    }

    pub(super) fn draw(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.random.random_range(range)
    }

    pub(super) fn chance(&mut self, percent: u64) -> bool {
        percent > 0 && self.draw(1..=100) <= percent
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(..choices.len())].clone()
    }

    pub(super) fn any_node(&mut self) -> Option<Boot> {
        let boots: Vec<_> = self.nodes.keys().copied().collect();
        (!boots.is_empty()).then(|| self.pick(&boots))
    }

    pub(super) fn unique(&mut self) -> u64 {
        self.events += 1;
        self.events
    }

    pub(super) fn after(&mut self, span: u64, action: impl FnOnce(&mut Self) + 'static) {
        let key = (self.now + span, self.unique());
        self.agenda.insert(key, Box::new(action));
    }

    /// Lets time pass. Nodes probe the store less often in a long span, which is what makes it cheap.
    pub(super) fn pass(&mut self, span: u64) {
        let end = self.now + span;
        let step = if span <= 10 * MINUTE { 5 * SECOND } else { span / 8 };
        while self.now < end {
            self.probe_all();
            let until = end.min(self.now + step);
            while let Some(next) = self.agenda.first_entry().filter(|next| next.key().0 <= until) {
                self.now = next.key().0;
                let action = next.remove();
                self.check_lull();
                action(self);
                check!("rest", self.events < MOST_EVENTS, "the nodes are in a loop");
            }

            self.now = until;
            self.check_lull();
            self.ledger
                .check_progress(self.now, &self.scripts, self.setting.config.profile.scan_every);
        }
        self.probe_all();
    }

    pub(super) fn trace(&self, text: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{} {}", self.now, text().replace("\\0", ""));
        }
    }

    pub(super) fn clock(&self, boot: Boot) -> Now {
        let skew_ms = self.nodes.get(&boot).map_or(0, |node| node.skew_ms);
        Now {
            time: Time::from_millis(self.now),
            wall_ms: (EPOCH_MS + self.now).saturating_add_signed(skew_ms),
        }
    }

    /// Starts a node, which reads its settings before it gets shards.
    pub(super) fn start_node(&mut self, skew_ms: i64) -> Boot {
        let mut config = self.setting.config.clone();
        // Some nodes run a release that lacks an activity.
        if self.setting.has_requests && !self.setting.is_mended && self.chance(10) {
            for kind in &mut config.kinds {
                kind.activities.truncate(1);
            }
        }

        let boot = self.unique();
        let host = Host::new(config, self.random.random());
        let controller = Controller::new("hub", boot.to_string()).unwrap();
        let numbers = Numbers::new(boot.into());
        self.nodes.insert(
            boot,
            Node {
                host,
                controller,
                skew_ms,
                tick_at: None,
                numbers,
                deliveries: 0,
                memory: Memory::default(),
                running: BTreeMap::new(),
                paces: BTreeMap::new(),
                is_stopping: false,
                is_ending: false,
            },
        );

        self.probe(boot);
        boot
    }

    pub(super) fn crash(&mut self, boot: Boot) {
        self.trace(|| format!("node {boot} crashes"));
        self.nodes.remove(&boot);
        for holders in &mut self.holders {
            holders.retain(|holder| *holder != boot);
        }
    }

    /// Gives a group of shards to one node, or perhaps to several at once.
    pub(super) fn move_group(&mut self, group: usize, copies: usize) {
        let mut holders: Vec<_> = (0..copies).filter_map(|_| self.any_node()).collect();
        holders.dedup();
        self.place(group, holders);
    }

    pub(super) fn move_groups(&mut self, copies: usize) {
        for group in 0..GROUPS.len() {
            self.move_group(group, copies);
        }
    }

    /// Makes exactly these nodes serve a group of shards.
    pub(super) fn place(&mut self, group: usize, holders: Vec<Boot>) {
        let before = std::mem::replace(&mut self.holders[group], holders.clone());
        for kind in 0..self.setting.config.kinds.len() {
            for boot in holders.iter().filter(|boot| !before.contains(boot)) {
                let shards = GROUPS[group].clone();
                self.input(
                    *boot,
                    if stands_in(*boot) {
                        Input::StandIn(kind, shards, true)
                    } else {
                        Input::Started(kind, shards)
                    },
                );
            }

            for boot in before.iter().filter(|boot| !holders.contains(boot)) {
                let shards = GROUPS[group].clone();
                self.input(
                    *boot,
                    if stands_in(*boot) {
                        Input::StandIn(kind, shards, false)
                    } else {
                        Input::Ended(kind, shards)
                    },
                );
            }
        }

        for boot in before.iter().chain(&holders) {
            self.review_paces(*boot);
        }
    }

    pub(super) fn probe_all(&mut self) {
        if self.now >= self.weather.no_reads_until {
            for boot in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.probe(boot);
            }
        }
    }

    /// Reads the control record, writes it if that is due, and obeys it, as `tasks::control` does.
    fn probe(&mut self, boot: Boot) {
        let now = self.clock(boot);
        let controller = &mut self.nodes.get_mut(&boot).unwrap().controller;
        controller.loaded(now, self.store.load(&controller.read()), |_| true);

        if controller.is_due(now) && self.now >= self.weather.no_writes_until {
            self.write_control(boot, |_| {});
        }

        let controller = &self.nodes[&boot].controller;
        let config = &self.setting.config;
        let must_stop = controller.maintenance(now).is_some();
        self.input(boot, Input::Settings(controller.settings(config, self.setting.has_rows).unwrap()));
        self.review_paces(boot);
        self.show_runners(boot);

        if must_stop {
            for group in 0..GROUPS.len() {
                self.place(group, self.holders[group].iter().copied().filter(|holder| *holder != boot).collect());
            }
        }
    }

    pub(super) fn maintenance(&self, boot: Boot) -> Option<Maintenance> {
        self.nodes.get(&boot)?.controller.maintenance(self.clock(boot))
    }

    pub(super) fn change_control(&mut self, change: impl FnOnce(&mut Control)) {
        let boot = self.any_node().unwrap();
        self.probe(boot);
        self.write_control(boot, change);
    }

    fn write_control(&mut self, boot: Boot, change: impl FnOnce(&mut Control)) {
        let now = self.clock(boot);
        let version = Version(self.random.random());
        let controller = &mut self.nodes.get_mut(&boot).unwrap().controller;
        let (write, control) = controller.write(now, version, change).unwrap();
        if self.store.write(&write.into()) == Written::Done {
            controller.written(now, version, control);
        }
    }

    /// Passes an input to a node, unless it has crashed.
    pub(super) fn input(&mut self, boot: Boot, input: Input) {
        let now = self.clock(boot);
        let mut effects = Vec::new();
        self.trace(|| format!("node {boot} <- {input:?}"));
        let Some(node) = self.nodes.get_mut(&boot) else { return };
        node.memory.arrives(&input);

        let is_routine = match &input {
            Input::Scanned(_, page) => page.as_ref().is_ok_and(Vec::is_empty),
            input => matches!(input, Input::Tick | Input::Settings(_) | Input::Runners(_)),
        };
        let tick_at = node.host.step(now, input, &mut effects, &|_| {});
        if !is_routine || effects.iter().any(|effect| !matches!(effect, Effect::Scan(..))) {
            self.busy_until = self.busy_until.max(self.now);
        }
        node.memory.check(&node.host, now, &effects, &self.setting.config);

        let whole_ms = |span: Duration| span.as_nanos().div_ceil(1_000_000) as u64;
        let deadline = tick_at.map(|at| self.now + whole_ms(at.since(now.time)));
        if let Some(at) = deadline.filter(|at| node.tick_at.is_none_or(|planned| *at < planned)) {
            node.tick_at = Some(at);
            self.after(at - self.now, move |world| {
                if world
                    .nodes
                    .get_mut(&boot)
                    .is_some_and(|node| node.tick_at.take_if(|it| *it == at).is_some())
                {
                    world.input(boot, Input::Tick);
                }
            });
        }

        for effect in effects {
            self.carry_out(boot, effect);
        }
    }

    fn carry_out(&mut self, boot: Boot, effect: Effect) {
        self.trace(|| format!("node {boot} -> {effect:?}"));
        match effect {
            Effect::Answer(id, answer) => self.answer(id, answer),
            Effect::Run(address, job) => self.begin_callback(boot, address, job),
            Effect::Rows(ticket, page) => self.resume_callback(ticket, page),
            Effect::Load(addresses, reads) => self.load(boot, addresses, reads),
            Effect::Fetch(addresses, reads) => self.fetch(boot, addresses, reads),
            Effect::Write(addresses, writes) => self.write(boot, addresses, writes),
            Effect::Scan(kind, scan) => self.scan(boot, kind, scan),
            Effect::Deliver(address, delivery) => self.deliver(boot, address, delivery),
            Effect::Attempt(address, launch) => self.run_attempt(boot, address, *launch),
            Effect::Refer(address, permit, attempted) => self.refer(boot, address, permit, attempted),
            Effect::Publish(address, before, events) => self.ledger.published(&address, before, &events),
            Effect::Writing(version, turns) => {
                let has_rows = self.nodes[&boot].host.settings().has_rows;
                let wall_ms = self.clock(boot).wall_ms;
                self.ledger.writing(version, turns, has_rows, wall_ms);
            }
            Effect::Note(..) => {}
        }
    }

    pub(super) fn any_holder(&mut self, address: &Address) -> Option<Boot> {
        let holders = self.holders[usize::from(address.shard / 64)].clone();
        (!holders.is_empty()).then(|| self.pick(&holders))
    }
}

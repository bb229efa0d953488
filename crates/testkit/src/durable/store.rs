//! The simulated store of durable children, and each node's connection to it.

mod inbox;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use process_hub_durable::__private::simulation::{Applied, Asked, Ended, Observer, Tables, epoch};
use process_hub_durable::ActivityError;
use process_hub_durable::store::{
    AnyStore, Due, InboxStore, IndexPage, IndexRead, IndexStore, Key, Listing, Loaded, Profile, Read, RowPage, RowRead,
    RowStore, RowWrite, Scan, StateStore, StoreError, StoreId, StoreTrouble, Version, Write, Written,
};
use process_hub_typed::{ChildId, Runtime};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::mail::Mail;
use super::moments::{Contents, Moments, differing, stored_by_child};
use super::oracle::{Oracle, named};
use super::story;
use super::unnoticed::Watch;
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::log::{Event, format_encoded};
use crate::platform::name;
use crate::process::Process;
use crate::world::{World, lock, rng_stream};

/// How long a request takes to fail while its node is cut off from the store.
const CUT_TIMEOUT: Duration = Duration::from_secs(1);

/// A linearizable store that never loses a write that it has applied. Injected faults affect only requests and answers.
pub(crate) struct Store {
    state: Mutex<State>,
}

#[derive(Default)]
struct Site {
    identity: Option<StoreId>,
    tables: Tables,
}

/// A machine, and the site to which it writes.
type Writer = (usize, usize);

struct State {
    /// The first store, and the one to which the children may move.
    sites: [Site; 2],
    /// The site that has the children.
    current: usize,
    /// The moments since each running backup has begun, by the backup's number.
    backups: BTreeMap<u64, Moments>,
    /// The wall clock of the node that has written last.
    wall_ms: u64,
    /// The writes that have landed, in a run that is explained.
    landed: BTreeSet<Version>,
    /// Delayed writes, each with its arrival time and the machine that sent it. They arrive even if the sender crashes.
    late: Vec<(Duration, Writer, RowWrite)>,
    rng: ChaCha8Rng,
    oracle: Oracle,
    mail: Mail,
    watch: Watch,
}

impl Store {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            sites: Default::default(),
            current: 0,
            backups: BTreeMap::new(),
            wall_ms: 0,
            landed: BTreeSet::new(),
            late: Vec::new(),
            rng: rng_stream(seed, "store"),
            oracle: Oracle::default(),
            mail: Mail::default(),
            watch: Watch::default(),
        };

        Self { state: Mutex::new(state) }
    }

    /// The latest time that the wall clock of any writer has shown.
    pub(crate) fn latest_wall_ms(&self) -> u64 {
        lock(&self.state).oracle.wall_ms
    }

    pub(crate) fn has_children(&self) -> bool {
        let state = lock(&self.state);
        !state.sites[state.current].tables.heads.is_empty()
    }

    /// A node has left in order, and its process is about to end.
    pub(crate) fn node_left(&self, world: &World, machine: usize) {
        lock(&self.state).watch.node_left(world, machine);
    }

    pub(super) fn check_at_rest(&self, wall_ms: u64) -> Verdict {
        let state = lock(&self.state);
        state.mail.at_rest(&state.sites[state.current].tables.inbox)?;
        state
            .oracle
            .at_rest(state.sites[state.current].tables.heads.iter().map(|(key, (_, row))| (key, row)), wall_ms)
    }

    /// Makes a record unreadable. Returns whether there was one.
    pub(super) fn damage(&self, key: &Key) -> bool {
        let State { sites, current, backups, rng, oracle, .. } = &mut *lock(&self.state);
        let tables = &mut sites[*current].tables;
        let Some((version, row)) = tables.heads.get_mut(key) else { return false };
        *version = Version(rng.random());
        row.body = row.body.slice(..row.body.len() / 2);
        oracle.damaged(key);

        for moments in backups.values_mut() {
            moments.changed(tables, key);
        }

        true
    }

    /// Returns the number for [`Store::backup_ended`].
    pub(super) fn backup_began(&self) -> u64 {
        let State { sites, current, backups, .. } = &mut *lock(&self.state);
        let number = backups.last_key_value().map_or(0, |(last, _)| last + 1);
        backups.insert(number, Moments::new(&sites[*current].tables));
        number
    }

    /// Checks the backup, unless it has failed.
    pub(super) fn backup_ended(&self, world: &World, number: u64, backup: Option<&Contents>) {
        let moments = lock(&self.state).backups.remove(&number);
        if let Some((moments, backup)) = moments.zip(backup) {
            report(world, moments.check(backup));
        }
    }

    /// Rule 81. A late write seldom hits the gap between a copy and a mark, so the gap itself counts as a violation.
    pub(super) fn require_fence(&self, world: &World, step: &str) {
        let state = lock(&self.state);
        if !state.sites[0]
            .tables
            .heads
            .iter()
            .any(|(key, (_, row))| key.control().is_none() && row.due_ms.is_some())
        {
            world.record_violation(
                Promise::NoCallLost,
                format!("the move {step} while the former store still takes writes"),
            );
        }
    }

    /// A move has finished with these tables. The oracle goes on from the former store, and so notices later losses too.
    pub(super) fn moved(&self, world: &World, tables: Tables) {
        let State { sites: [former, next], current, .. } = &mut *lock(&self.state);
        if let Some(key) = differing(&stored_by_child(&former.tables), &stored_by_child(&tables)).first() {
            world.record_violation(
                Promise::NoCallLost,
                format!("the move has not copied {} as it is stored", named(key)),
            );
        }

        for key in tables.heads.keys() {
            let epoch_in = |tables: &Tables| epoch(&tables.heads.get(key)?.1.body);
            if let Some((before, after)) = epoch_in(&former.tables).zip(epoch_in(&tables)) {
                lock(&world.subscriptions).record_store_move(kind_of(key), &key.id, before, after);
            }
        }

        next.tables = tables;
        *current = 1;
    }
}

impl State {
    fn land(&mut self, world: &World, (machine, site): Writer, with_rows: &RowWrite, is_late: bool) -> Written {
        let write = &with_rows.head;
        let node = || name(machine);
        let child = || named(&write.key);
        let turns = self.oracle.turns(write.version);
        let kind = kind_of(&write.key);
        let result = self.sites[site].tables.write(with_rows);

        // A write that conflicts with its own first attempt discards nothing.
        if lock(&world.log).keeps_events && !self.landed.contains(&write.version) {
            self.landed.extend((result == Written::Done).then_some(write.version));
            let late = if is_late { "late " } else { "" };
            for turn in turns {
                let text = match result {
                    Written::Done => format!("lands: {} {}", child(), story::turn(turn)),
                    _ => format!("conflicts: the turn of {} for {} is discarded", child(), story::cause(turn)),
                };
                world.log(machine, Event::Note(format!("A {late}write by {} {text}.", node())));
            }
        }

        if result != Written::Done {
            return result;
        }

        if site != self.current && !turns.is_empty() {
            let text = format!("{} has stored a turn of {} in the former store, after the move", node(), child());
            world.record_violation(Promise::NoCallLost, text);
        }
        for moments in self.backups.values_mut() {
            moments.changed(&self.sites[site].tables, &write.key);
        }

        for turn in turns {
            lock(&world.log).path_coverage.stored(kind, turn);
            report(world, self.mail.stored(&write.key, turn));
            self.watch.stored(world, &write.key, self.wall_ms, turn);

            let outage = lock(&world.store_faults.outage).stored(world.now(), self.wall_ms, turn);
            if let Some(span) = outage {
                lock(&world.log).had_outage = true;
                let text = format!("The store is down for {span:.0?}, beyond a deadline of {}.", child());
                world.log(machine, Event::Fault(text));
            }
        }

        report(world, self.oracle.landed(write, self.sites[site].tables.rows.get(&write.key)));
        for event in self.oracle.events(write.version) {
            let epoch = write.row.as_ref().and_then(|row| epoch(&row.body)).unwrap_or_default();
            lock(&world.subscriptions).record_stored_event(world.now(), kind, &write.key.id, epoch, event);
        }

        Written::Done
    }

    /// Handles a write in a lossy store: picks one of its faults at random, or none.
    fn land_lossily(&mut self, world: &World, writer: Writer, write: &RowWrite) -> Written {
        let lost = || Written::Unknown(failure("its answer is lost"));
        let fate = self.rng.random_range(0..8);
        let delay = self.rng.random_range(10..6_000);
        let now = (!matches!(fate, 0 | 1)).then(|| self.land(world, writer, write, false));
        if matches!(fate, 1 | 2) {
            self.late
                .push((world.now() + Duration::from_millis(delay), writer, write.clone()));
        }

        match (fate, now) {
            // Report a conflict whether or not the write was applied: a real store's client may retry a write by
            // itself, and then conflict with its own first attempt.
            (0 | 3, _) => Written::Conflict,
            (4, _) | (_, None) => lost(),
            (_, Some(result)) => result,
        }
    }
}

fn kind_of(key: &Key) -> &str {
    key.space.rsplit('/').next().unwrap_or_default()
}

fn report(world: &World, verdict: Verdict) {
    if let Err((promise, text)) = verdict {
        world.record_violation(promise, text);
    }
}

fn failure(detail: &str) -> StoreError {
    StoreError::new(StoreTrouble::Unreachable, format!("simulated: {detail}"))
}

/// A node's connection to the site with this index. Each restart of the node gets a new connection.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) process: Process,
    pub(super) site: usize,
}

impl Connection {
    /// Simulates the network delay of one request or answer. Fails if the store is down or the node is cut off from it.
    async fn travel(&self) -> Result<(), StoreError> {
        let world = &self.process.world;
        let faults = &self.process.world.store_faults;
        let millis = lock(&world.store.state)
            .rng
            .random_range(if faults.slow.is_closed() { 20..1_000 } else { 1..4 });
        world.sleep(Duration::from_millis(millis)).await;

        if faults.cut[self.process.machine].is_closed() {
            world.sleep(CUT_TIMEOUT).await;
            return Err(failure("this node is cut off from it"));
        }

        if faults.down.is_closed() || faults.has_outage(world.now()) {
            Err(failure("it is down"))
        } else {
            Ok(())
        }
    }

    async fn request<T>(&self, carry_out: impl FnOnce(&mut State) -> T) -> Result<T, StoreError> {
        let world = &self.process.world;
        self.travel().await?;

        let result = {
            let mut state = lock(&world.store.state);
            let arrived: Vec<_> = state.late.extract_if(.., |(at, ..)| *at <= world.now()).collect();
            for (_, writer, write) in &arrived {
                _ = state.land(world, *writer, write, true);
            }
            carry_out(&mut state)
        };

        self.travel().await.map(|()| result)
    }

    async fn read<T>(&self, read: impl FnOnce(&Tables) -> T) -> Result<T, StoreError> {
        let is_lossy = || self.process.world.store_faults.lossy.is_closed();
        let result = self
            .request(|state| (!is_lossy() || state.rng.random_bool(0.7)).then(|| read(&state.sites[self.site].tables)))
            .await?;
        result.ok_or_else(|| failure("its answer is lost"))
    }

    fn note(&self, text: impl FnOnce() -> String) {
        if lock(&self.process.world.log).keeps_events {
            self.process
                .world
                .log(self.process.machine, Event::Note(format!("On {}, {}.", name(self.process.machine), text())));
        }
    }

    fn oracle<T>(&self, update: impl FnOnce(&mut Oracle) -> T) -> T {
        update(&mut lock(&self.process.world.store.state).oracle)
    }
}

impl StateStore for Connection {
    async fn open(&self, _: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        lock(&self.process.world.log).uses_store = true;
        self.request(|state| *state.sites[self.site].identity.get_or_insert(fresh))
            .await
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        self.read(|tables| reads.iter().map(|read| tables.load(read)).collect()).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        RowStore::write(self, &writes.iter().cloned().map(RowWrite::from).collect::<Vec<_>>()).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        self.read(|tables| tables.due(scan)).await
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        self.read(|tables| tables.list(listing)).await
    }

    async fn snapshot(&self) -> Result<Option<AnyStore>, StoreError> {
        self.read(|tables| Some(tables.snapshot())).await
    }

    fn profile(&self) -> Profile {
        let mut profile = Profile::default();
        profile.has_fence = true;
        profile
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(Arc::new(self.clone()))
    }
}

impl RowStore for Connection {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.request(|_| ()))
    }

    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>> {
        Box::pin(Connection::read(self, move |tables| reads.iter().map(|read| tables.read(read)).collect()))
    }

    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>> {
        Box::pin(async move {
            let world = &*self.process.world;
            let writer = (self.process.machine, self.site);
            let wall_ms = self.process.wall_clock_ms();
            let land = |state: &mut State, write| {
                state.wall_ms = wall_ms;
                if world.store_faults.lossy.is_closed() {
                    state.land_lossily(world, writer, write)
                } else {
                    state.land(world, writer, write, false)
                }
            };

            self.oracle(|oracle| oracle.saw_wall_clock(wall_ms));
            let written = self
                .request(|state| writes.iter().map(|write| land(state, write)).collect())
                .await;
            written.unwrap_or_else(|error| vec![Written::Unknown(error); writes.len()])
        })
    }

    fn index(&self) -> Option<&dyn IndexStore> {
        Some(self)
    }

    /// Nodes poll only in a run that sends messages.
    fn inbox(&self) -> Option<&dyn InboxStore> {
        let is_used = lock(&self.process.world.store.state).mail.is_used();
        if is_used { Some(self) } else { None }
    }
}

impl IndexStore for Connection {
    fn prepare<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.request(|_| ()))
    }

    fn search<'a>(&'a self, read: &'a IndexRead) -> BoxFuture<'a, Result<IndexPage, StoreError>> {
        Box::pin(Connection::read(self, |tables| tables.index.search(read)))
    }
}

impl Observer for Connection {
    fn writing(&self, version: Version, turns: Vec<Applied>) {
        self.oracle(|oracle| oracle.writing(version, turns));
    }

    fn queried(&self, key: &Key, query: &Bytes, state: Option<&Bytes>, reply: &Bytes) {
        self.oracle(|oracle| oracle.queried(key, query, state, reply));
    }

    fn began(&self, key: &Key, asked: Asked) -> u64 {
        if let Asked::Call(name, _) = &asked {
            lock(&self.process.world.store.state).mail.called(key, name);
        }
        self.oracle(|oracle| oracle.began(key, asked))
    }

    fn fires(&self, child: &Key, alarm: &str) {
        self.note(|| format!("the alarm \"{alarm}\" of {} runs", named(child)));
        lock(&self.process.world.store.state)
            .watch
            .fires(&self.process.world, child, alarm);
    }

    fn attempted(&self, child: &Key, name: &str, key: &str, number: u32, end: Option<&Result<Bytes, ActivityError>>) {
        let event = || match end {
            None => format!("begins, with the key {key}"),
            Some(Ok(output)) => format!("succeeds with {}", format_encoded(output)),
            Some(Err(error)) => format!("fails: {error}"),
        };
        self.note(|| format!("attempt {number} of the activity \"{name}\" of {} {}", named(child), event()));

        let watch = &mut lock(&self.process.world.store.state).watch;
        match end {
            None => watch.attempt_began(self.process.machine, child, name),
            Some(_) => watch.attempt_ended(self.process.machine, child, name),
        }

        if matches!(end, Some(Ok(_))) {
            watch.attempt_succeeded(&self.process.world, child, key);
        }
    }

    fn interrupted(&self, child: &Key, name: &str) {
        Watch::interrupted(&self.process.world, self.process.machine, child, name);
    }

    fn ended(&self, number: u64, ended: Ended) {
        report(&self.process.world, self.oracle(|oracle| oracle.ended(number, ended)));
    }
}

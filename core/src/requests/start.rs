//! Start requests: this node validates, declares and broadcasts the starts, then waits until the children are up.

use alloc::sync::Arc;
use alloc::vec::Vec;

use smallvec::SmallVec;
use smol_str::format_smolstr;

use crate::config::{Distribution, limits};
use crate::hub::{Hub, Step};
use crate::id::Member;
use crate::protocol::{Assignment, Phase};
use crate::registry::{Dot, Key, Row};
use crate::request::{ChildFailure, ChildMapping, StartError, StartOptions, StartOutcome};
use crate::requests::answer::answer;
use crate::requests::{Caller, Number, Open, StartRequest};
use crate::spec::ChildSpec;

/// The maximum number of tombstones (records of removed starts) that are broadcast with the next start of a job, that
/// is, of a child that is not permanent.
const JOBS: usize = 16;

impl Hub {
    pub(crate) fn start(
        &mut self,
        step: &mut Step<'_>,
        caller: Caller,
        children: Vec<ChildSpec>,
        options: StartOptions,
    ) {
        let accepted = self.may_accept(&children);
        if let Err(error) = accepted.and_then(|()| self.check_mapping(&children, options.child_mapping.as_ref())) {
            return answer(step, caller, Err(error));
        }
        let deadline = step.now + options.timeout;
        let mut request =
            StartRequest::new(Some(caller), children, options.check_existing, deadline, options.on_failure);
        request.wait = options.wait;
        request.mapping = options.child_mapping.unwrap_or_default();
        self.requests.insert(Open::Start(request));
    }

    fn may_accept(&self, children: &[ChildSpec]) -> Result<(), StartError> {
        if children.is_empty() {
            return Err(StartError::NoChildren);
        }
        if self.phase == Phase::Leaving {
            return Err(StartError::Leaving);
        }
        if self.quorum.is_locked() {
            return Err(StartError::Locked(self.config.id.clone()));
        }
        if self.open_requests() >= limits::OPEN_REQUESTS {
            return Err(StartError::Overloaded(self.open_requests()));
        }
        children.iter().try_for_each(check_size)
    }

    /// Validates the caller's mapping of children to nodes against the hub's distribution and redundancy.
    fn check_mapping(&self, children: &[ChildSpec], mapping: Option<&ChildMapping>) -> Result<(), StartError> {
        let guided = self.config.distribution == Distribution::Guided;
        let mapping = match mapping {
            None if guided => return Err(StartError::MissingChildMapping(self.config.id.clone())),
            None => return Ok(()),
            Some(_) if !guided => {
                let why = format_smolstr!("hub `{}` does not place children by a mapping: give none", self.config.id);
                return Err(StartError::InvalidChildMapping(why));
            }
            Some(mapping) => mapping,
        };
        let copies = self.view.copies();
        for spec in children {
            let nodes = mapping.get(&spec.id).ok_or_else(|| StartError::ChildMappingMismatch(spec.id.clone()))?;
            if nodes.len() != copies {
                let (id, nodes) = (spec.id.clone(), nodes.len());
                return Err(StartError::ChildReplicationMismatch { id, nodes, copies });
            }
            let twice = nodes.iter().enumerate().find(|(at, node)| nodes[..*at].contains(node));
            if let Some((_, node)) = twice {
                let why = format_smolstr!("child `{}` is mapped to node `{node}` twice: name each once", spec.id);
                return Err(StartError::InvalidChildMapping(why));
            }
        }
        Ok(())
    }

    /// Whether an open request can proceed. A joining node processes none, since its start could supersede a child that
    /// it does not know yet. A locked hub (one without a quorum) processes only rollbacks.
    pub(crate) fn has_requests_to_process(&self) -> bool {
        let may = |number| !self.quorum.is_locked() || self.requests.is_undoing(number);
        self.phase != Phase::Joining && self.requests.next_busy().is_some_and(may)
    }

    /// Processes a bounded number of the open requests' children. Pauses while a member cannot keep up.
    pub(crate) fn request_slice(&mut self, step: &mut Step<'_>) {
        let mut left = self.config.slice();
        while left > 0 && self.has_requests_to_process() {
            let Some(number) = self.requests.next_busy().filter(|_| !self.is_congested()) else { return };
            let looked = match self.requests.get(number) {
                Some(Open::Start(start)) if start.checked.is_some() => self.check_slice(step, number, left),
                Some(Open::Start(_)) => self.mint_slice(step, number, left),
                Some(Open::Stop(_)) => self.stop_slice(step, number, left),
                None => {
                    self.requests.mark_processed(number);
                    continue;
                }
            };
            left = left.saturating_sub(looked.max(1));
        }
    }

    /// Checks up to `most` children of a batch. If any child of the batch exists already, the whole batch is rejected.
    fn check_slice(&mut self, step: &mut Step<'_>, number: Number, most: usize) -> usize {
        let Some(Open::Start(start)) = self.requests.get_mut(number) else { return 0 };
        let from = start.checked.unwrap_or(0);
        let upto = (from + most).min(start.todo.len());
        self.registry.prefetch(start.todo.range(from..upto).map(|spec| &spec.id));
        for spec in start.todo.range(from..upto) {
            if self.registry.record(&Key::new(&spec.id)).is_some_and(|record| record.is_declared()) {
                start.existing.push(spec.id.clone());
            }
        }
        start.checked = (upto < start.todo.len()).then_some(upto);
        if start.checked.is_some() {
            return upto - from;
        }
        if !start.existing.is_empty() {
            let (id, existing) = (start.reply, core::mem::take(&mut start.existing));
            self.requests.remove(number);
            if let Some(id) = id {
                answer(step, id, Err(StartError::AlreadyStarted(existing)));
            }
        }
        upto - from
    }

    fn mint_slice(&mut self, step: &mut Step<'_>, number: Number, most: usize) -> usize {
        let me = Member { node: self.me.node.clone(), boot: self.part.start_boot() };
        let Some(origin) = self.registry.origin(&me) else { return most };
        self.rank_lone_starts(step.now, origin);
        let Some(Open::Start(start)) = self.requests.get_mut(number) else { return 0 };
        // Also limit the size of this slice of starts: it must fit into the window, the cap on unacknowledged bytes
        // sent to one member.
        let (mut bytes, window) = (0, self.config.window());
        let fits = |spec: &&ChildSpec| {
            let before = bytes;
            bytes += spec.size();
            before < window / 4
        };
        let count = start.todo.iter().take(most).take_while(fits).count();
        let specs: Vec<ChildSpec> = start.todo.drain(..count).collect();
        let more = !start.todo.is_empty();
        for spec in specs {
            self.mint(step, number, origin, spec);
        }
        if !more {
            if let Some(Open::Start(start)) = self.requests.get_mut(number)
                && let Some(id) = start.reply.take_if(|_| !start.wait)
            {
                answer(step, id, Ok(StartOutcome::Initiated));
            }
            self.requests.mark_processed(number);
        }
        count
    }

    fn mint(&mut self, step: &mut Step<'_>, number: Number, origin: u16, spec: ChildSpec) {
        let key = Key::new(&spec.id);
        let exists = self.registry.record(&key).is_some_and(|record| record.is_declared());
        let Some(Open::Start(start)) = self.requests.get_mut(number) else { return };
        if exists {
            return start.refused(spec.id, ChildFailure::AlreadyStarted);
        }
        self.replication.count_op();
        let dot = Dot::new(origin, self.replication.mint());
        let at = start.minted(spec.id.clone(), dot, self.replication.op());
        let mut nodes = start.mapping.remove(&spec.id);
        if sabotaged!(self.config, OneOfMapping) {
            nodes = nodes.map(|nodes| nodes.into_iter().take(1).collect());
        }
        self.requests.await_dot(dot.counter(), number, at);
        let spec = Arc::new(spec);
        let by = self.me.node.clone();
        let assignment = nodes.map(|nodes| Assignment { version: 0, by, nodes, is_preference: false });
        let removed = self.recently_removed(&key);
        if !removed.is_empty() {
            self.outbox.stop(&self.registry, &key.id, &removed);
        }
        if let Some(assignment) = assignment {
            // Queue the pin (the child's assignment to nodes) before the start, so that the start never arrives without
            // it: a batch may end between the two, and this node may crash before it sends the next batch.
            self.outbox.assign(&self.registry, &key.id, dot, assignment.clone());
            self.registry.assign(&key, dot, assignment);
        }
        // Queue the start before applying it, so that other members receive it before this node's row (its record of an
        // instance) for the child.
        self.outbox.start(&self.registry, dot, spec.clone());
        self.declare(step, &key, dot, spec);
    }

    /// The removed starts of a child that some node may still run. They are broadcast with a new start: a node that
    /// missed their stop would treat the new start as concurrent, and remove it when the old instance finishes. They
    /// are found in the rows (records of instances) and, for a job that left no row here, in the tombstones.
    pub(crate) fn recently_removed(&self, key: &Key) -> SmallVec<[Dot; 1]> {
        let record = self.registry.record(key);
        let run = record.map_or(&[][..], |record| record.rows()).iter().map(Row::dot);
        let jobs = self.replication.tombstones.of(key).rev().take(JOBS);
        let mut removed = SmallVec::new();
        for dot in run.chain(jobs) {
            let is_declared = record.is_some_and(|record| record.has(dot));
            if self.registry.context().covers(dot) && !is_declared && !removed.contains(&dot) {
                removed.push(dot);
            }
        }
        removed
    }
}

pub(super) fn check_size(spec: &ChildSpec) -> Result<(), StartError> {
    let sizes = [("metadata", spec.metadata.size(), limits::METADATA), ("spec", spec.size(), limits::SPEC)];
    match sizes.into_iter().find(|(_, len, limit)| len > limit) {
        Some((what, len, limit)) => Err(StartError::TooLarge { id: spec.id.clone(), what, len, limit }),
        None => Ok(()),
    }
}

//! Start requests: validates them, hands out their children to be declared, and records the ids of those starts.

use alloc::vec::Vec;

use smol_str::format_smolstr;

use crate::children::requests::{Caller, OpenRequest, RequestNumber, Requests, StartRequest};
use crate::config::{Distribution, limits};
use crate::driver::Reply;
use crate::id::{ChildId, NodeId};
use crate::registry::{Dot, Key, Record, Registry};
use crate::request::{ChildFailure, ChildMapping, StartError, StartOptions, StartOutcome, StartResult, Status};
use crate::site::Site;
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::wire::protocol::{Decision, Phase};

impl Requests {
    pub(crate) fn start(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        caller: Caller,
        children: Vec<ChildSpec>,
        options: StartOptions,
        open_requests: usize,
    ) {
        // An empty batch changes nothing, so it succeeds in any state of the hub.
        if children.is_empty() {
            let result = StartResult { status: Status::Ok, started: Vec::new(), errors: Vec::new(), rollback: false };
            let outcome = if options.wait {
                StartOutcome::Done(result)
            } else {
                StartOutcome::Initiated
            };
            return step.reply(caller, Reply::Start(Ok(outcome)));
        }

        let accepted = self.may_accept(site, &children, open_requests);
        if let Err(error) = accepted.and_then(|()| check_mapping(site, &children, options.child_mapping.as_ref())) {
            return step.reply(caller, Reply::Start(Err(error)));
        }

        let deadline = step.now + options.timeout;
        let mut request =
            StartRequest::new(Some(caller), children, options.check_existing, deadline, options.on_failure);
        request.awaits_outcome = options.wait;
        request.mapping = options.child_mapping.unwrap_or_default();
        self.insert(OpenRequest::Start(request));
    }

    fn may_accept(&self, site: &Site, children: &[ChildSpec], open: usize) -> Result<(), StartError> {
        if site.refuses_requests() {
            return Err(StartError::Leaving);
        }
        if site.quorum().is_locked() {
            return Err(StartError::Locked(site.config().id.clone()));
        }
        if open >= limits::OPEN_REQUESTS {
            return Err(StartError::Overloaded(open));
        }

        children.iter().try_for_each(check_size)
    }

    /// Whether an open request can proceed. A joining node processes none, since its start could supersede a child that
    /// it does not know yet. A locked hub processes only rollbacks.
    pub(crate) fn can_proceed(&self, site: &Site) -> bool {
        let may = |number| !site.quorum().is_locked() || self.is_rolling_back(number);
        site.phase != Phase::Joining && self.next_unprocessed().is_some_and(may)
    }

    /// The child that a request has yet to declare for a get-or-start.
    pub(crate) fn get_or_start_child(&self, number: RequestNumber) -> Option<&ChildId> {
        let OpenRequest::Start(start @ StartRequest { reply: Some(Caller::GetOrStart(_)), .. }) =
            self.open.get(&number)?
        else {
            return None;
        };
        start.todo.front().map(|spec| &spec.id)
    }

    /// Drops the start of a get-or-start, whose caller then looks for the starter again.
    pub(crate) fn retry_get_or_start(&mut self, step: &mut Step<'_>, number: RequestNumber) {
        if let Some(OpenRequest::Start(StartRequest { reply: Some(Caller::GetOrStart(getter)), .. })) =
            self.remove(number)
        {
            step.push_start_decision(getter, Decision::LookAgain);
        }
    }

    /// Checks up to `most` children of a batch. If any child of the batch exists already, the whole batch is rejected.
    pub(crate) fn check_slice_for_existing(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        number: RequestNumber,
        most: usize,
    ) -> usize {
        let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) else { return 0 };
        let from = start.existence_checked_count.unwrap_or(0);
        let upto = (from + most).min(start.todo.len());
        site.registry.prefetch(start.todo.range(from..upto).map(|spec| &spec.id));

        for spec in start.todo.range(from..upto) {
            let key = Key::new(&spec.id);
            if site.registry.record(&key).is_some_and(Record::is_declared) {
                start.existing.push(spec.id.clone());
            }
        }

        start.existence_checked_count = (upto < start.todo.len()).then_some(upto);
        if start.existence_checked_count.is_some() {
            return upto - from;
        }

        if !start.existing.is_empty() {
            let id = start.reply;
            let existing = core::mem::take(&mut start.existing);
            self.remove(number);
            if let Some(id) = id {
                step.reply(id, Reply::Start(Err(StartError::AlreadyStarted(existing))));
            }
        }

        upto - from
    }

    /// Takes up to `most` children of a start request, to be declared.
    pub(crate) fn take_specs(&mut self, number: RequestNumber, most: usize, window: usize) -> Vec<ChildSpec> {
        let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) else { return Vec::new() };
        invariant!(start.existence_checked_count.is_none(), "a batch is declared before it is checked");

        // Also limit the size of this slice of starts: it must fit into the window, the cap on unacknowledged bytes
        // sent to one member.
        let mut bytes = 0;
        let fits = |spec: &&ChildSpec| {
            let before = bytes;
            bytes += spec.size();
            before < window / 4
        };
        let count = start.todo.iter().take(most).take_while(fits).count();
        start.todo.drain(..count).collect()
    }

    /// Whether a request may declare this child. If the child exists, the request records that as its failure.
    pub(crate) fn may_declare(&mut self, registry: &Registry, number: RequestNumber, key: &Key) -> bool {
        let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) else { return false };
        let exists = registry.record(key).is_some_and(Record::is_declared);
        if exists {
            start.add_rejected(key.id.clone(), ChildFailure::AlreadyStarted);
        }
        !exists
    }

    /// Makes a request wait for the start `dot` of a child, which operation `op` broadcasts. Returns the nodes that the
    /// caller has mapped the child to.
    pub(crate) fn await_start(
        &mut self,
        number: RequestNumber,
        id: &ChildId,
        dot: Dot,
        op: u64,
    ) -> Option<Vec<NodeId>> {
        let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) else { return None };
        let at = start.add_declared(id.clone(), dot, op);
        self.start_waiters.insert(dot.counter(), (number, at));
        start.mapping.remove(id)
    }

    /// Whether the caller of a start request waits for its outcome.
    pub(crate) fn has_caller_waiting(&self, number: RequestNumber) -> bool {
        matches!(self.open.get(&number), Some(OpenRequest::Start(start)) if start.awaits_outcome && start.reply.is_some())
    }

    /// Ends a slice of a start request. After the last one, answers a caller that does not wait for the children.
    pub(crate) fn finish_start_slice(&mut self, step: &mut Step<'_>, number: RequestNumber) {
        let Some(OpenRequest::Start(start)) = self.open.get_mut(&number) else { return };
        if start.todo.is_empty() {
            if !start.awaits_outcome
                && let Some(id) = start.reply.take()
            {
                step.reply(id, Reply::Start(Ok(StartOutcome::Initiated)));
            }
            self.finish_processing(number);
        }
    }
}

pub(super) fn check_size(spec: &ChildSpec) -> Result<(), StartError> {
    let sizes = [("metadata", spec.metadata.size(), limits::METADATA), ("spec", spec.size(), limits::SPEC)];
    match sizes.into_iter().find(|(_, len, limit)| len > limit) {
        Some((part, len, limit)) => Err(StartError::TooLarge { id: spec.id.clone(), what: part, len, limit }),
        None => Ok(()),
    }
}

/// Validates the caller's mapping of children to nodes against the hub's distribution and redundancy.
fn check_mapping(site: &Site, children: &[ChildSpec], mapping: Option<&ChildMapping>) -> Result<(), StartError> {
    let guided = site.config().distribution == Distribution::Guided;
    let mapping = match mapping {
        None if guided => return Err(StartError::MissingChildMapping(site.config().id.clone())),
        None => return Ok(()),
        Some(_) if !guided => {
            let why = format_smolstr!("hub `{}` does not place children by a mapping: give none", site.config().id);
            return Err(StartError::InvalidChildMapping(why));
        }
        Some(mapping) => mapping,
    };

    let copies = site.view.wanted_copy_count();
    for spec in children {
        let nodes = mapping
            .get(&spec.id)
            .ok_or_else(|| StartError::ChildMappingMismatch(spec.id.clone()))?;
        if nodes.len() != copies {
            return Err(StartError::ChildReplicationMismatch { id: spec.id.clone(), nodes: nodes.len(), copies });
        }

        let twice = nodes.iter().enumerate().find(|(at, node)| nodes[..*at].contains(node));
        if let Some((_, node)) = twice {
            let why = format_smolstr!("child `{}` is mapped to node `{node}` twice: name each once", spec.id);
            return Err(StartError::InvalidChildMapping(why));
        }
    }

    Ok(())
}

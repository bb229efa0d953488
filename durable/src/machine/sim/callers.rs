//! The callers: they repeat a request under one key until it has an answer, over a network that delays and loses.

use std::collections::BTreeSet;

use super::SECOND;
use super::activities::Offer;
use super::ledger::Asked;
use super::world::{Boot, World};
use crate::machine::{Address, CallId, Delivery, Input, Permit};
use crate::wire::{Answer, Attempted, CallKey, Op, Receipt, Refusal, Request, Stop, Why};

const TIMEOUT: u64 = 15 * SECOND;
const LONGEST_ATTEMPT: u64 = 5 * SECOND;
const LONGEST_PAUSE: u64 = SECOND / 2;

/// The numbers of a node's calls that still await an answer.
#[derive(Default)]
pub(super) struct Caller(BTreeSet<(Address, u64)>);

/// A request, through all its attempts.
pub(super) struct Errand {
    from: Boot,
    to: Address,
    request: Request,
    deadline: u64,
    pause: u64,
    /// Whether an attempt may have taken effect.
    perhaps: bool,
    purpose: Purpose,
}

enum Purpose {
    Call(u64, Asked),
    Delivery(Address, Delivery),
    Offer(Offer),
    Referral(Permit),
}

impl World {
    /// Begins a call or a query on any node. `op` gets the call's automatic key.
    pub(super) fn call(&mut self, to: &Address, op: impl FnOnce(CallKey) -> Op) {
        let Some(from) = self.any_node() else { return };
        let (number, is_strict) = (self.unique(), self.chance(20));
        let Caller(awaited) = &mut self.nodes.get_mut(&from).unwrap().caller;
        awaited.insert((to.clone(), number));
        let floor = awaited.range((to.clone(), 0)..).next().map_or(number, |(_, lowest)| *lowest);
        let op = op(CallKey::Numbered { caller: from.into(), number, floor, is_send: false });
        let purpose = Purpose::Call(number, self.ledger.asked(self.now, to, &op));
        let is_brief = matches!(op, Op::Erase { .. });
        self.begin(from, to.clone(), Request { is_strict, is_brief, ..Request::new(to.id.clone(), op) }, purpose);
    }

    pub(super) fn deliver(&mut self, from: Boot, sender: Address, delivery: Delivery) {
        let to = self.ledger.address_of(&delivery.to);
        self.begin(from, to, delivery.request(), Purpose::Delivery(sender, delivery));
    }

    pub(super) fn offer(&mut self, from: Boot, to: Address, offer: Offer) {
        let request = Request::new(to.id.clone(), Op::Settle(offer.attempted.clone().into()));
        self.begin(from, to, request, Purpose::Offer(offer));
    }

    pub(super) fn refer(&mut self, from: Boot, to: Address, permit: Permit, attempted: Box<Attempted>) {
        *self.nodes.get_mut(&from).unwrap().running.entry(permit.name()).or_default() += 1;
        let request = Request::new(to.id.clone(), Op::Settle(attempted));
        self.begin(from, to, request, Purpose::Referral(permit));
    }

    fn begin(&mut self, from: Boot, to: Address, request: Request, purpose: Purpose) {
        let timeout = if matches!(purpose, Purpose::Referral(_)) { 2 * SECOND } else { TIMEOUT };
        self.attempt(Errand { from, to, request, deadline: self.now + timeout, pause: 10, perhaps: false, purpose });
    }

    /// How long a packet takes. `None` if it is lost.
    fn network_latency(&mut self) -> Option<u64> {
        match self.chance(self.weather.network_faults) {
            true => self.chance(50).then(|| self.draw(1..=8 * SECOND)),
            false => Some(self.draw(1..=3)),
        }
    }

    fn attempt(&mut self, errand: Errand) {
        if !self.nodes.contains_key(&errand.from) {
            return;
        }
        let (id, left) = (self.unique(), errand.deadline - self.now);
        let limit = left.min(LONGEST_ATTEMPT);
        let (wait_ms, spare_ms) = ((limit - limit / 10) as u32, (left - limit) as u32);
        let (kind, request) = (errand.to.kind, Request { wait_ms, spare_ms, ..errand.request.clone() });
        if let Some((holder, latency)) = self.any_holder(&errand.to).zip(self.network_latency()) {
            self.after(latency, move |world| world.input(holder, Input::Call(kind, id, request)));
        }
        self.attempts.insert(id, errand);
        let timeout = Answer::Refused { refusal: Refusal::new(Why::Expired, "no answer"), perhaps: true };
        self.after(limit, move |world| world.answered(id, timeout));
    }

    pub(super) fn answer(&mut self, id: CallId, answer: Answer) {
        if let Some(latency) = self.network_latency() {
            self.after(latency, move |world| world.answered(id, answer));
        }
    }

    fn answered(&mut self, id: CallId, mut answer: Answer) {
        let Some(mut errand) = self.attempts.remove(&id) else { return };
        if let Answer::Refused { refusal, perhaps } = &mut answer {
            errand.perhaps |= *perhaps;
            *perhaps = errand.perhaps;
            let pause = errand.pause;
            let is_crowded = self.nodes.get(&errand.from).is_some_and(|node| node.host.has_many_senders());
            let yields = is_crowded && errand.request.batch.is_some() && refusal.why == Why::Overloaded;
            if !refusal.why.is_lasting() && !yields && self.now + pause < errand.deadline {
                // The pauses grow faster than a real caller's, which saves events.
                errand.pause = (pause * 4).min(4 * LONGEST_PAUSE);
                self.busy_until = self.busy_until.max(self.now + pause);
                return self.after(pause, |world| world.attempt(errand));
            }
        }
        match errand.purpose {
            Purpose::Call(number, asked) => {
                self.ledger.answered(&errand.to, &asked, &answer);
                self.nodes.entry(errand.from).and_modify(|node| _ = node.caller.0.remove(&(errand.to, number)));
            }
            Purpose::Offer(offer) => self.offer_answered(errand.from, errand.to, offer, &answer),
            Purpose::Referral(permit) => {
                self.nodes.entry(errand.from).and_modify(|node| *node.running.get_mut(permit.name()).unwrap() -= 1);
                self.input(errand.from, Input::Referred(permit));
            }
            Purpose::Delivery(sender, delivery) => {
                let receipt = match answer {
                    Answer::Delivered(receipt) => receipt,
                    Answer::Refused { refusal: Refusal { why, text }, .. } => {
                        let stop = if why.is_lasting() { Stop::Refused } else { Stop::Unanswered };
                        Receipt { applied: 0, stop: Some((stop, text)), reply: None }
                    }
                    Answer::Done(_) => panic!("a delivery is answered like a call"),
                };
                self.ledger.receipt(&delivery, &receipt);
                self.input(errand.from, Input::Delivered(sender, delivery, receipt));
            }
        }
    }
}

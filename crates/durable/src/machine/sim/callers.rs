//! The callers: each request drives a real [`Repeat`], over a network that delays and loses.

use std::ops::ControlFlow;
use std::time::Duration;

use process_hub_typed::core::Time;

use super::SECOND;
use super::activities::Offer;
use super::ledger::Asked;
use super::world::{Boot, World};
use crate::error::DurableError;
use crate::machine::repeat::{Caller, Next, Repeat, TIMEOUT, receipt};
use crate::machine::{Address, CallId, Delivery, Input, Maintenance, Permit};
use crate::record::millis;
use crate::wire::{Answer, Attempted, CallKey, Op, Refusal, Request, Why};

/// A caller's node. The oracles also judge the last answers to a node that has crashed.
struct OnNode<'a>(&'a World, Boot);

impl Caller for OnNode<'_> {
    fn time(&self) -> Time {
        self.0.clock(self.1).time
    }

    fn key_retention(&self, kind: usize, _: bool) -> Duration {
        self.0.setting.config.kinds[kind].keep_keys
    }

    fn maintenance_reason(&self) -> Option<Maintenance> {
        self.0.maintenance(self.1)
    }

    fn is_crowded(&self) -> bool {
        self.0.nodes.get(&self.1).is_some_and(|node| node.host.has_many_senders())
    }
}

/// A request, through all its attempts.
pub(super) struct Errand {
    from: Boot,
    to: Address,
    request: Request,
    repeat: Repeat,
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
        let (number, key) = self.nodes.get_mut(&from).unwrap().numbers.begin(to);
        let op = op(key);
        let purpose = Purpose::Call(number, self.ledger.asked(self.now, to, &op));
        let is_brief = matches!(op, Op::Erase { .. });
        self.begin(from, to.clone(), Request { is_brief, ..Request::new(to.id.clone(), op) }, purpose);
    }

    pub(super) fn deliver(&mut self, from: Boot, sender: Address, delivery: Delivery) {
        self.nodes.get_mut(&from).unwrap().deliveries += 1;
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
        let timeout = if matches!(purpose, Purpose::Referral(_)) {
            Duration::from_secs(2)
        } else {
            TIMEOUT
        };
        let repeat = Repeat::new(&OnNode(self, from), to.kind, &request, timeout);
        self.attempt(Errand { from, to, request, repeat, purpose });
    }

    /// How long a packet takes. `None` if it is lost.
    fn network_latency(&mut self) -> Option<u64> {
        match self.chance(self.weather.network_faults) {
            true => self.chance(50).then(|| self.draw(1..=8 * SECOND)),
            false => Some(self.draw(1..=3)),
        }
    }

    fn attempt_after(&mut self, span: Duration, errand: Errand) {
        self.busy_until = self.busy_until.max(self.now + millis(span));
        self.after(millis(span), |world| world.attempt(errand));
    }

    fn attempt(&mut self, mut errand: Errand) {
        if !self.nodes.contains_key(&errand.from) {
            return;
        }

        let window = match errand.repeat.next(&OnNode(self, errand.from)) {
            Next::Attempt(window) => window,
            Next::Wait(span) => return self.attempt_after(span, errand),
            // The node's step may have further effects, which precede its next input.
            Next::Fail(error) => return self.after(0, |world| world.conclude(errand, Err(error))),
        };

        let id = self.unique();
        let kind = errand.to.kind;
        let request = window.stamp(&errand.request);
        if let Some((holder, latency)) = self.any_holder(&errand.to).zip(self.network_latency()) {
            self.after(latency, move |world| world.input(holder, Input::Call(kind, id, request)));
        }
        self.attempts.insert(id, errand);

        let timeout = Answer::Refused { refusal: Refusal::new(Why::Expired, "no answer"), perhaps: true };
        self.after(millis(window.limit), move |world| world.answered(id, timeout));
    }

    pub(super) fn answer(&mut self, id: CallId, answer: Answer) {
        if let Some(latency) = self.network_latency() {
            self.after(latency, move |world| world.answered(id, answer));
        }
    }

    fn answered(&mut self, id: CallId, answer: Answer) {
        let Some(mut errand) = self.attempts.remove(&id) else { return };
        match errand.repeat.answered(&OnNode(self, errand.from), Ok(answer)) {
            ControlFlow::Continue(pause) => self.attempt_after(pause, errand),
            ControlFlow::Break(outcome) => self.conclude(errand, outcome),
        }
    }

    fn conclude(&mut self, errand: Errand, outcome: Result<Answer, DurableError>) {
        match errand.purpose {
            Purpose::Call(number, asked) => {
                self.ledger.answered(&errand.to, &asked, &outcome);
                self.nodes
                    .entry(errand.from)
                    .and_modify(|node| node.numbers.end(&errand.to, number));
            }
            Purpose::Offer(offer) => self.offer_answered(errand.from, errand.to, offer, outcome.err()),
            Purpose::Referral(permit) => {
                self.nodes
                    .entry(errand.from)
                    .and_modify(|node| *node.running.get_mut(permit.name()).unwrap() -= 1);
                self.input(errand.from, Input::Referred(permit));
            }
            Purpose::Delivery(sender, delivery) => {
                assert!(!matches!(outcome, Ok(Answer::Done(_))), "a delivery is answered like a call");
                let receipt = receipt(outcome);
                self.nodes.entry(errand.from).and_modify(|node| node.deliveries -= 1);
                self.ledger.receipt(&delivery, &receipt);
                self.input(errand.from, Input::Delivered(sender, delivery, receipt));
            }
        }
    }
}

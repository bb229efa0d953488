//! The loop of one simulated process: an [`Embedded`] node with the user's children, frames and checks.

use core::cell::RefCell;
use core::time::Duration;
use std::boxed::Box;
use std::collections::BTreeMap;
use std::format;
use std::rc::Rc;
use std::string::{String, ToString};
use std::vec::Vec;

use process_hub_core::driver::{Effect, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::request::CallError;
use process_hub_core::{Node, Time};

use super::observed::{Observed, Pair, Shared, split};
use super::story::show;
use super::{Driver, Probes, Replies, Rule, Scenario};
use crate::{BoxError, Embedded, Files, Setup, Sockets};

const FRAME: Duration = Duration::from_millis(50);

pub(super) struct Server<S: Scenario> {
    node: Embedded<Pair<S>>,
    children: S::Children,
    shared: Rc<RefCell<Shared<S>>>,
    /// The child and the user's message of each open call or cast.
    messages: BTreeMap<RequestId, (ChildId, Vec<u8>)>,
    next_frame_at: Time,
}

impl<S: Scenario> Server<S> {
    pub(super) fn new(
        shared: &Rc<RefCell<Shared<S>>>,
        setup: Setup,
        files: Option<Box<dyn Files + Send>>,
    ) -> Result<Self, String> {
        let children = shared.borrow_mut().scenario.children(&setup.node.name);
        let node = match files {
            Some(files) => Embedded::new(setup, files),
            None => Embedded::without_disk(setup),
        };
        let mut node = node.map_err(|error| error.to_string())?;
        node.tap.get_or_insert_default();
        Ok(Self {
            node,
            children,
            shared: shared.clone(),
            messages: BTreeMap::new(),
            next_frame_at: Time::ZERO,
        })
    }

    /// Shows the outcome of a call to the scenario, and leaves only the probe's part in `reply`.
    fn check_reply(&mut self, id: RequestId, reply: &mut Reply, probes: &mut Probes) {
        let (Some((child, message)), Reply::Call(outcome)) = (self.messages.remove(&id), reply) else { return };
        let seen = outcome.as_mut().map_err(|error| error.clone()).and_then(|bytes| {
            let rest = bytes.split_off(split(bytes).0.len());
            match &rest[..] {
                [1, text @ ..] => Err(CallError::Failed(child.clone(), String::from_utf8_lossy(text).into())),
                _ => Ok(rest.slice(1..)),
            }
        });

        if let Err(error) = self.shared.borrow_mut().scenario.replied(&child, &message, seen.as_deref()) {
            probes
                .broken
                .get_or_insert((Rule::Scenario, format!("the call {} to {child}: {error}", show(&message))));
        }
    }
}

impl<S: Scenario> Driver for Server<S> {
    fn request(&mut self, mut request: Request) -> RequestId {
        let (Request::Call { to, payload, .. } | Request::Cast { to, payload, .. } | Request::Send { to, payload, .. }) =
            &mut request
        else {
            return self.node.request(request);
        };
        let child = to.id().clone();
        let (operation, drawn) = split(payload);
        let (choice, bytes) = drawn.split_first().unwrap_or((&0, &[]));
        let message = self.shared.borrow_mut().scenario.message(&child, *choice, bytes);
        *payload = [operation, &message].concat().into();

        let id = self.node.request(request);
        self.messages.insert(id, (child, message));
        id
    }

    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets, probes: &mut Probes) -> Result<Replies, BoxError> {
        let mut shared = self.shared.borrow_mut();
        let children = &mut self.children;
        let effects = self
            .node
            .pump(now, sockets, &mut Observed { shared: &mut shared, children, probes })?;
        self.node.record_pump(probes);

        let is_frame = self.next_frame_at <= now;
        if is_frame {
            self.next_frame_at = now + FRAME;
        }

        for (_, Pair { child, instance, .. }) in self.node.serving() {
            if is_frame && let Err(error) = shared.scenario.frame(now, children, child) {
                probes.blame(Rule::Scenario, instance, format_args!("fails in a frame: {error}"));
            }
            if let Err(error) = shared.scenario.check(instance, child) {
                probes.blame(Rule::Scenario, instance, format_args!("fails your check: {error}"));
            }
        }

        drop(shared);
        let replies = effects.into_iter().filter_map(|effect| {
            let Effect::Reply { id, mut reply } = effect else { return None };
            self.check_reply(id, &mut reply, probes);
            Some((id, reply))
        });
        Ok(replies.collect())
    }

    fn next_timeout(&self) -> Option<Time> {
        self.node.next_timeout().into_iter().chain([self.next_frame_at]).min()
    }

    fn node(&self) -> &Node {
        self.node.node()
    }
}

//! "Settings": when a node writes a new generation.

use std::collections::BTreeSet;

use process_hub_core::driver::{Input, Request};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::Member;
use process_hub_core::internals::HubMessage;

use super::{At, Event};

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Register>,
}

#[derive(Debug, Default)]
struct Register {
    /// Each wish that the node has received from a member, as a digest.
    wishes: BTreeSet<(Member, u64)>,
    /// Whether this step handles a hello or an operator's order, which may bring other settings.
    may_adopt: bool,
    generation: Option<u64>,
}

fn digest(fields: &[(impl AsRef<str>, impl AsRef<str>)]) -> u64 {
    let hash = |text: &str| stable_hash(text.as_bytes());
    fields.iter().fold(0, |all, (name, value)| all ^ hash(name.as_ref()).wrapping_mul(hash(value.as_ref())))
}

impl Checks {
    /// WISH: a node changes the settings by itself only to values that all members have wished for.
    pub(super) fn see(&mut self, at: &At<'_>, event: Event<'_>) {
        let (node, own) = (at.node, at.own(&mut self.nodes));
        match event {
            Event::Received(from, HubMessage::Hello(hello)) => {
                let terms = &hello.terms;
                own.wishes.insert((
                    from.clone(),
                    digest(if terms.wished.is_empty() { &terms.shared } else { &terms.wished }),
                ));
                own.may_adopt = true;
            }
            Event::Input(Input::Request { request: Request::Steer { .. }, .. }) => own.may_adopt = true,
            // GENERATION: the generation in a node's hellos never falls.
            Event::Sent(_, HubMessage::Hello(hello)) => {
                let before = std::mem::replace(&mut own.generation, hello.terms.generation);
                at.check("GENERATION", before <= own.generation, || {
                    format!("the node goes back from generation {before:?}")
                });
            }
            Event::Done => {
                let is_author = !std::mem::take(&mut own.may_adopt) && node.has_switched;
                let Some(next) = node.config.as_ref().filter(|_| is_author).map(|it| it.shared_fields()) else {
                    return;
                };
                for (member, _) in node.others(at.record) {
                    let has_wished = own.wishes.contains(&(member.clone(), digest(&next)));
                    at.check("WISH", has_wished, || format!("it imposes {next:?} on {member}"));
                }
            }
            _ => {}
        }
    }
}

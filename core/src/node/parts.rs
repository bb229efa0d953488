//! Reassembles large messages, which a link splits into parts so that small messages can be sent in between.

use alloc::vec::Vec;

use super::Node;
use crate::config::limits;
use crate::driver::{Effect, Effects};
use crate::id::Member;
use crate::util::small_map::SmallMap;
use crate::wire::codec;
use crate::wire::protocol::Message;

/// The sender of a part, and whether the part belongs to a state.
type Source = (Member, bool);

/// The bytes received so far of the messages that arrive in parts. They are dropped with their links.
pub(super) type PartialMessages = SmallMap<Source, Vec<u8>>;

impl Node {
    /// Appends a part that begins at `offset` in the encoded message. After the last part, handles the whole message.
    pub(super) fn receive_part(
        &mut self,
        source: Source,
        offset: u32,
        bytes: &[u8],
        is_last: bool,
        effects: &mut Effects,
    ) {
        let from = source.0.clone();

        // A first part discards the remains of an earlier message.
        let earlier = self.partial_messages.remove(&source);
        let mut whole = earlier.filter(|_| offset > 0).unwrap_or_default();

        // If an earlier part is missing or the link is gone, drop the message. It is then lost like any other message
        // that a link drops.
        let is_next_part = u32::try_from(whole.len()) == Ok(offset);
        if !is_next_part || !self.detector.has_link(&from) {
            return;
        }

        if whole.len() + bytes.len() > limits::FRAME {
            return effects
                .push(Effect::Hangup { member: from, reason: "bad frame: its parts exceed the limit".into() });
        }

        whole.extend_from_slice(bytes);
        if !is_last {
            self.partial_messages.insert(source, whole);
            return;
        }

        let reason = match codec::decode(&whole) {
            Ok(Message::Part { .. }) => "bad frame: a part within a part".into(),
            Ok(message) => return self.message(from, message, effects),
            Err(error) => smol_str::format_smolstr!("bad frame: {error}"),
        };
        effects.push(Effect::Hangup { member: from, reason });
    }
}

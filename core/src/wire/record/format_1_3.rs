//! Reads the steps of flight records in format 1.3, and converts them to today's inputs. Nothing writes this format.
//!
//! A step is `(Time, Input)`, as in format 1.4, and most inputs have the same bytes. These differ:
//!
//! | in format 1.3 | is read as |
//! |---|---|
//! | an *envelope*: a cast to the child `envelope`, or a membership datagram, that begins with [`MARK`] | the input or message inside |
//! | `OpenHub` outside an envelope, which has no options | a hub with the default options |
//! | a `max_protocol` that this build does not speak | the oldest version that it speaks |
//! | a separate variant for messages with traces | the one variant for all messages |
//! | a report that was an operator's command, or the verdict on a trial | the input that reports the same |
//!
//! The variants behind those have higher tags than today, so they are read field by field.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::Deserialize;
use smol_str::SmolStr;

use crate::config::HubOptions;
use crate::config::stored::spell_out_stored;
use crate::driver::{Belongings, ChildEvent, Input, Packet, Queued, Request, SendOptions};
use crate::id::{HubId, RequestId};
use crate::steering::Steer;
use crate::time::Time;
use crate::wire::codec::decode_body;
use crate::wire::protocol::Message;
use crate::wire::version::OLDEST;
use crate::wire::{DecodeError, v10};

/// The first bytes of an envelope. A real membership datagram begins with the length of a name, and so never with 0.
const MARK: &[u8] = b"\0envelope";
/// The hub and the child to which the envelope of an input is addressed.
const ADDRESS: &str = "envelope";
/// The options with which a driver chose how its moves end.
const MOVE_OPTIONS: [&str; 2] = ["reports_trials", "confirms_serving"];

/// Decodes the time and the input at the start of `bytes`. Also returns their length in bytes.
pub(super) fn decode(bytes: &[u8]) -> Result<((Time, Input), usize), DecodeError> {
    let mut reader = Reader { rest: bytes, is_in_envelope: false };
    let now = reader.value()?;
    let input = reader.input()?;

    let input = open_input(&input).unwrap_or(input);
    Ok(((now, input), bytes.len() - reader.rest.len()))
}

/// The input inside an envelope; `None` for an ordinary input.
fn open_input(input: &Input) -> Option<Input> {
    let Input::Request { request: Request::Cast { hub, to, payload }, .. } = input else { return None };
    if hub.as_str() != ADDRESS || to.id().as_str() != ADDRESS {
        return None;
    }

    let mut reader = Reader { rest: payload.strip_prefix(MARK)?, is_in_envelope: true };
    reader.input().ok()
}

/// The message inside an envelope. A message without one is stored as it travels on a link.
fn open_message(message: v10::Message) -> Message {
    if let v10::Message::Swim(bytes) = &message
        && let Some(Ok(inside)) = bytes.strip_prefix(MARK).map(decode_body::<v10::Message>)
    {
        return inside.into();
    }
    message.into()
}

fn unknown(what: &str, tag: u32) -> DecodeError {
    DecodeError::Malformed(format!("format 1.3 has no {what} with the tag {tag}"))
}

struct Reader<'a> {
    rest: &'a [u8],
    is_in_envelope: bool,
}

impl<'a> Reader<'a> {
    fn value<T: Deserialize<'a>>(&mut self) -> Result<T, DecodeError> {
        let (value, used) = super::decode(self.rest)?;
        self.rest = &self.rest[used..];
        Ok(value)
    }

    /// Reads a value anew from `start`, where its tag is. For variants that have today's bytes.
    fn unchanged<T: Deserialize<'a>>(&mut self, start: &'a [u8]) -> Result<T, DecodeError> {
        self.rest = start;
        self.value()
    }

    fn tag(&mut self) -> Result<u32, DecodeError> {
        self.value()
    }

    // Bytes are borrowed first, so that a false length causes no allocation.
    fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        self.value().map(Bytes::copy_from_slice)
    }

    fn state(&mut self) -> Result<Result<Bytes, SmolStr>, DecodeError> {
        let state: Result<&[u8], SmolStr> = self.value()?;
        Ok(state.map(Bytes::copy_from_slice))
    }

    fn input(&mut self) -> Result<Input, DecodeError> {
        let start = self.rest;
        Ok(match self.tag()? {
            1 => Input::Message { from: self.value()?, message: Packet(open_message(self.value()?)) },
            4 => {
                let id = self.value()?;
                self.request(id)?
            }
            5 => Input::Child { hub: self.value()?, sequence: self.value()?, event: self.event()? },
            _ => self.unchanged(start)?,
        })
    }

    fn request(&mut self, id: RequestId) -> Result<Input, DecodeError> {
        let start = self.rest;
        let request = match self.tag()? {
            0 => Request::OpenHub(self.value()?, self.hub_options()?),
            7 => return self.steer(id),
            1..=6 | 8..=13 => self.unchanged(start)?,
            tag @ (14 | 15) => {
                let hub = self.value()?;
                let to = self.value()?;
                let payload = self.bytes()?;
                let mut options = if tag == 14 {
                    SendOptions::call(self.value()?)
                } else {
                    SendOptions::cast_or_drop()
                };
                options.trace = Some(self.value()?);
                Request::Send { hub, to, payload, options }
            }
            16 => Request::ChangeMetadata {
                hub: self.value()?,
                id: self.value()?,
                change: self.value()?,
                timeout: self.value()?,
            },
            17 => Request::Monitor { hub: self.value()?, id: self.value()?, pid: self.value()? },
            18 => Request::Send {
                hub: self.value()?,
                to: self.value()?,
                payload: self.bytes()?,
                options: self.value()?,
            },
            19 => Request::Watch { hub: self.value()?, id: self.value()?, from: self.value()? },
            tag => return Err(unknown("request", tag)),
        };

        Ok(Input::Request { id, request })
    }

    fn hub_options(&mut self) -> Result<HubOptions, DecodeError> {
        if !self.is_in_envelope {
            return Ok(HubOptions::default());
        }

        let mut fields: Vec<(SmolStr, SmolStr)> = self.value()?;
        fields.retain(|(name, _)| !MOVE_OPTIONS.contains(&name.as_str()));
        let mut options = HubOptions::from_fields(fields).map_err(DecodeError::Malformed)?;

        // The hub would refuse to open with a version that this build does not speak.
        options.max_protocol = options.max_protocol.max(OLDEST);
        Ok(options)
    }

    fn steer(&mut self, id: RequestId) -> Result<Input, DecodeError> {
        let hub: HubId = self.value()?;
        let start = self.rest;
        let act = match self.tag()? {
            0..=9 => self.unchanged(start)?,
            10 => return Ok(Input::Unreadable { hub, id: self.value()?, reason: self.value()? }),
            11 => return Ok(Input::DeferMove { hub, sequence: self.value()?, limit: self.value()? }),
            // The nodes of these records read an order as stored text.
            12 => Steer::Set { name: self.value()?, value: spell_out_stored(self.value()?) },
            13 => Steer::Unset { name: self.value()? },
            14 => Steer::Offer { labels: self.value()?, on: self.value()? },
            15 => Steer::Unpin { id: self.value()?, timeout: self.value()? },
            16 => Steer::DropState { id: self.value()? },
            tag => return Err(unknown("command", tag)),
        };

        Ok(Input::Request { id, request: Request::Steer { hub, act } })
    }

    fn event(&mut self) -> Result<ChildEvent, DecodeError> {
        let start = self.rest;
        Ok(match self.tag()? {
            0..=4 | 6 | 7 | 9 => self.unchanged(start)?,
            5 => ChildEvent::State { attempt: self.value()?, state: self.state()?, queued: self.untraced_mailbox()? },
            8 => ChildEvent::Unhandled { queued: self.untraced_mailbox()? },
            10 => ChildEvent::State { attempt: self.value()?, state: self.state()?, queued: self.value()? },
            11 => ChildEvent::Unhandled { queued: self.value()? },
            12 => ChildEvent::MayMove,
            13 => ChildEvent::Idle,
            14 => ChildEvent::Room { free: self.value()? },
            15 => ChildEvent::Belongings { attempt: self.value()?, belongings: self.value()? },
            16 => ChildEvent::SnapshotPending { attempt: self.value()?, is_busy: self.value()? },
            17 => self.verdict()?,
            18 => ChildEvent::ServingBegun { result: self.value()? },
            tag => return Err(unknown("event", tag)),
        })
    }

    fn untraced_mailbox(&mut self) -> Result<Vec<Queued>, DecodeError> {
        let messages: Vec<(_, &[u8])> = self.value()?;
        let untraced = |(call, payload)| Queued::new(call, Bytes::copy_from_slice(payload), None);
        Ok(messages.into_iter().map(untraced).collect())
    }

    /// A driver's verdict on a successor that was given a state.
    fn verdict(&mut self) -> Result<ChildEvent, DecodeError> {
        Ok(match self.tag()? {
            // The successor has passed, or nothing counts against it.
            0 | 1 => ChildEvent::ServingBegun { result: Ok(()) },
            2 => ChildEvent::StateTaken { result: Err(self.value()?) },
            3 => ChildEvent::StateTaken { result: Ok(()) },
            4 => {
                let reason = self.value()?;
                // The driver returned the state and its belongings, which earlier steps have brought to this node.
                self.value::<(&[u8], Option<Box<Belongings>>)>()?;
                ChildEvent::ServingBegun { result: Err(reason) }
            }
            tag => return Err(unknown("verdict", tag)),
        })
    }
}

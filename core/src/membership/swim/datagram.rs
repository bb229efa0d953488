//! The encoding of membership datagrams. A datagram is validated in place before anything is allocated for it.

use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use bytes::{Buf, BufMut};
use foca::{Header, Message, State};
use smol_str::SmolStr;

use super::identity::Id;
use crate::id::{Boot, NodeId};

/// The largest datagram that a node sends or accepts, in bytes.
pub(super) const MAX_DATAGRAM_LEN: usize = 60_000;

pub(super) const MAX_ADDR_LEN: usize = 256;
/// The tags of a probe and its answer.
const PING: u8 = 0;
const ACK: u8 = 1;
/// The tag of the message that ends an indirect probe.
const FORWARDED_ACK: u8 = 5;

/// The bytes are not a valid datagram, or the output buffer is too small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("malformed membership datagram")
    }
}

impl core::error::Error for Malformed {}

/// A member's identity, borrowed from the bytes of a datagram.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawId<'a> {
    pub(super) node: &'a str,
    pub(super) boot: Boot,
    pub(super) generation: u32,
    addr: &'a str,
}

impl RawId<'_> {
    pub(super) fn id(&self) -> Result<Id, Malformed> {
        let node = NodeId::new(self.node).map_err(|_| Malformed)?;
        Ok(Id {
            node,
            boot: self.boot,
            generation: self.generation,
            addr: SmolStr::new(self.addr),
        })
    }
}

/// A datagram's update on the state of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawUpdate<'a> {
    pub(super) id: RawId<'a>,
    incarnation: u16,
    pub(super) state: State,
}

/// A validated datagram. The node inspects its sender and updates before applying it.
#[derive(Debug)]
pub(super) struct Datagram<'a> {
    bytes: &'a [u8],
    pub(super) sender: RawId<'a>,
    /// The member that the sender has just probed successfully on the receiver's behalf.
    pub(super) probed_member: Option<RawId<'a>>,
    tag: u8,
    probe_number: u8,
    /// The offset of the update count in `bytes`.
    updates_offset: usize,
    update_count: u16,
}

impl<'a> Datagram<'a> {
    /// Validates all of `bytes` and reads the header.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        if bytes.len() > MAX_DATAGRAM_LEN {
            return Err(Malformed);
        }

        let mut reader = Reader(bytes);
        let header = reader.header()?;
        let body = bytes.len() - reader.0.len();
        let count = if reader.0.is_empty() {
            0
        } else {
            u16::from_be_bytes(reader.array()?)
        };

        for _ in 0..count {
            reader.update()?;
        }
        if !reader.0.is_empty() {
            return Err(Malformed);
        }

        let RawMessage(tag, third, number) = header.message;
        let vouched = third.filter(|_| tag == FORWARDED_ACK);
        Ok(Self {
            bytes,
            sender: header.sender,
            probed_member: vouched,
            tag,
            probe_number: number,
            updates_offset: body,
            update_count: count,
        })
    }

    /// The probe number, if this datagram is a ping.
    pub(super) fn ping_number(&self) -> Option<u8> {
        (self.tag == PING).then_some(self.probe_number)
    }

    /// The number of the acknowledged probe, if this datagram is an ack.
    pub(super) fn ack_number(&self) -> Option<u8> {
        (self.tag == ACK).then_some(self.probe_number)
    }

    /// The datagram's updates, each with its byte range.
    pub(super) fn updates(&self) -> impl Iterator<Item = (Range<usize>, RawUpdate<'a>)> + use<'a> {
        let bytes = self.bytes;
        let mut reader = Reader(bytes.get(self.updates_offset + 2..).unwrap_or_default());
        (0..self.update_count).map_while(move |_| {
            let from = bytes.len() - reader.0.len();
            let update = reader.update().ok()?;
            Some((from..bytes.len() - reader.0.len(), update))
        })
    }

    /// The same datagram without the updates in `dropped`, which must be in order.
    pub(super) fn without_updates(&self, dropped: &[Range<usize>]) -> Vec<u8> {
        let left = self
            .update_count
            .saturating_sub(u16::try_from(dropped.len()).unwrap_or(u16::MAX));
        let mut bytes = Vec::with_capacity(self.bytes.len());
        bytes.extend_from_slice(&self.bytes[..self.updates_offset]);
        bytes.put_u16(left);

        let mut from = self.updates_offset + 2;
        for range in dropped {
            bytes.extend_from_slice(&self.bytes[from..range.start]);
            from = range.end;
        }
        bytes.extend_from_slice(&self.bytes[from..]);
        bytes
    }
}

/// Encodes `message` from `sender` to `to` with at most one update, for datagrams that foca does not produce itself.
pub(super) fn encode_datagram(sender: &Id, to: &Id, message: Message<Id>, update: Option<foca::Member<Id>>) -> Vec<u8> {
    let header = Header { src: sender.clone(), src_incarnation: 0, dst: to.clone(), message };
    let mut bytes = Vec::new();
    put_header(&header, &mut bytes);

    if let Some(update) = update {
        bytes.put_u16(1);
        put_member(&update, &mut bytes);
    }

    bytes
}

/// The wire encoding, as a codec for foca, the SWIM library.
#[derive(Clone, Copy, Debug)]
pub(super) struct Codec;

impl foca::Codec<Id> for Codec {
    type Error = Malformed;

    fn encode_header(&mut self, header: &Header<Id>, mut buf: impl BufMut) -> Result<(), Malformed> {
        let mentioned = third_party(&header.message).map_or(0, |(id, _)| id_len(id) + 1);
        if buf.remaining_mut() < id_len(&header.src) + 2 + id_len(&header.dst) + 1 + 1 + mentioned {
            return Err(Malformed);
        }
        put_header(header, &mut buf);
        Ok(())
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<Id>, Malformed> {
        let chunk = buf.chunk();
        let mut reader = Reader(chunk);
        let header = reader.header()?;
        let taken = chunk.len() - reader.0.len();
        let header = Header {
            src: header.sender.id()?,
            src_incarnation: header.incarnation,
            dst: header.to.id()?,
            message: header.message.map(|id| id.id())?,
        };
        buf.advance(taken);
        Ok(header)
    }

    fn encode_member(&mut self, member: &foca::Member<Id>, mut buf: impl BufMut) -> Result<(), Malformed> {
        if buf.remaining_mut() < id_len(member.id()) + 3 {
            return Err(Malformed);
        }
        put_member(member, &mut buf);
        Ok(())
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<foca::Member<Id>, Malformed> {
        let chunk = buf.chunk();
        let mut reader = Reader(chunk);
        let update = reader.update()?;
        let taken = chunk.len() - reader.0.len();
        let member = foca::Member::new(update.id.id()?, update.incarnation, update.state);
        buf.advance(taken);
        Ok(member)
    }
}

fn id_len(id: &Id) -> usize {
    1 + id.node.as_str().len() + 8 + 4 + 2 + id.addr.len()
}

fn put_id(id: &Id, buf: &mut impl BufMut) {
    // The lengths fit: a name is at most 128 bytes long, and an address was validated on arrival.
    let node = id.node.as_str().as_bytes();
    buf.put_u8(u8::try_from(node.len()).unwrap_or(u8::MAX));
    buf.put_slice(node);
    buf.put_u64(id.boot.0);
    buf.put_u32(id.generation);
    buf.put_u16(u16::try_from(id.addr.len()).unwrap_or(u16::MAX));
    buf.put_slice(id.addr.as_bytes());
}

fn put_member(member: &foca::Member<Id>, buf: &mut impl BufMut) {
    put_id(member.id(), buf);
    buf.put_u16(member.incarnation());
    buf.put_u8(match member.state() {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    });
}

fn put_header(header: &Header<Id>, buf: &mut impl BufMut) {
    put_id(&header.src, buf);
    buf.put_u16(header.src_incarnation);
    put_id(&header.dst, buf);

    let (tag, number) = match &header.message {
        Message::Ping(number) => (PING, Some(*number)),
        Message::Ack(number) => (ACK, Some(*number)),
        Message::PingReq { .. } => (2, None),
        Message::IndirectPing { .. } => (3, None),
        Message::IndirectAck { .. } => (4, None),
        Message::ForwardedAck { .. } => (FORWARDED_ACK, None),
        Message::Announce => (6, None),
        Message::Feed => (7, None),
        Message::Gossip => (8, None),
        Message::Broadcast => (9, None),
        Message::TurnUndead => (10, None),
    };

    buf.put_u8(tag);
    if let Some(number) = number {
        buf.put_u8(number);
    }

    if let Some((id, number)) = third_party(&header.message) {
        put_id(id, buf);
        buf.put_u8(number);
    }
}

/// The third member that a message of an indirect probe names, and the probe number. `None` for other messages.
fn third_party(message: &Message<Id>) -> Option<(&Id, u8)> {
    match message {
        Message::PingReq { target: id, probe_number }
        | Message::IndirectPing { origin: id, probe_number }
        | Message::IndirectAck { target: id, probe_number }
        | Message::ForwardedAck { origin: id, probe_number } => Some((id, *probe_number)),
        _ => None,
    }
}

struct RawHeader<'a> {
    sender: RawId<'a>,
    incarnation: u16,
    to: RawId<'a>,
    message: RawMessage<'a>,
}

/// A message's tag, the third party of an indirect probe if any, and the probe number.
struct RawMessage<'a>(u8, Option<RawId<'a>>, u8);

impl<'a> RawMessage<'a> {
    fn map(self, id: impl Fn(RawId<'a>) -> Result<Id, Malformed>) -> Result<Message<Id>, Malformed> {
        let RawMessage(tag, third, probe_number) = self;
        Ok(match (tag, third) {
            (PING, _) => Message::Ping(probe_number),
            (ACK, _) => Message::Ack(probe_number),
            (2, Some(third)) => Message::PingReq { target: id(third)?, probe_number },
            (3, Some(third)) => Message::IndirectPing { origin: id(third)?, probe_number },
            (4, Some(third)) => Message::IndirectAck { target: id(third)?, probe_number },
            (FORWARDED_ACK, Some(third)) => Message::ForwardedAck { origin: id(third)?, probe_number },
            (6, _) => Message::Announce,
            (7, _) => Message::Feed,
            (8, _) => Message::Gossip,
            (9, _) => Message::Broadcast,
            (10, _) => Message::TurnUndead,
            _ => return Err(Malformed),
        })
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*taken)
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn text(&mut self, len: usize, most: usize) -> Result<&'a str, Malformed> {
        if len == 0 || len > most {
            return Err(Malformed);
        }

        let text = core::str::from_utf8(self.take(len)?).map_err(|_| Malformed)?;
        if text.chars().any(char::is_control) {
            Err(Malformed)
        } else {
            Ok(text)
        }
    }

    fn id(&mut self) -> Result<RawId<'a>, Malformed> {
        let len = self.byte()?;
        let node = self.text(len.into(), NodeId::MAX_LEN)?;
        let boot = Boot(u64::from_be_bytes(self.array()?));
        if boot > Boot::MAX {
            return Err(Malformed);
        }

        let generation = u32::from_be_bytes(self.array()?);
        let len = u16::from_be_bytes(self.array()?);
        let addr = self.text(len.into(), MAX_ADDR_LEN)?;
        Ok(RawId { node, boot, generation, addr })
    }

    fn header(&mut self) -> Result<RawHeader<'a>, Malformed> {
        let sender = self.id()?;
        let incarnation = u16::from_be_bytes(self.array()?);
        let to = self.id()?;
        let tag = self.byte()?;
        let message = match tag {
            PING | ACK => RawMessage(tag, None, self.byte()?),
            2..=5 => {
                let third = self.id()?;
                RawMessage(tag, Some(third), self.byte()?)
            }
            6..=10 => RawMessage(tag, None, 0),
            _ => return Err(Malformed),
        };
        Ok(RawHeader { sender, incarnation, to, message })
    }

    fn update(&mut self) -> Result<RawUpdate<'a>, Malformed> {
        let id = self.id()?;
        let incarnation = u16::from_be_bytes(self.array()?);
        let state = match self.byte()? {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Down,
            _ => return Err(Malformed),
        };
        Ok(RawUpdate { id, incarnation, state })
    }
}

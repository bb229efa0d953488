//! Runs several handshakes through an adversary that delivers, drops, swaps, repeats, reflects, splices and changes
//! messages. A side may accept only if the messages that it exchanged match those of a partner with the same cookie
//! (the cluster's secret).

use process_hub_core::id::{Boot, Member, NodeId};
use process_hub_core::wire::{Cookie, Handshake, HandshakeConfig, Peer, Step};

/// Runs one fuzz input. Every three bytes are one action of the adversary.
pub fn run(script: &[u8]) {
    let sides = play(script);
    for side in sides.iter().filter(|side| side.peer.is_some()) {
        check(side, &sides);
    }
}

/// The number of sides that accept under `script`. Tests use it to show that the check is not vacuous.
#[allow(dead_code, reason = "asked by the tests only")]
pub fn opened(script: &[u8]) -> usize {
    play(script).iter().filter(|side| side.peer.is_some()).count()
}

fn play(script: &[u8]) -> [Side; 6] {
    let mut sides = [
        Side::new("n1", "shared", true, 1),
        Side::new("n2", "shared", false, 2),
        Side::new("n3", "shared", true, 3),
        Side::new("n2", "shared", false, 4),
        Side::new("n1", "shared", false, 5),
        Side::new("n4", "another", true, 6),
    ];

    for act in script.as_chunks::<3>().0 {
        let sent = forge(&sides, act);
        let to = usize::from(act[0] >> 4) % sides.len();
        sides[to].receive(sent);
    }

    sides
}

/// Picks a message that some side has sent, and possibly corrupts it.
fn forge(sides: &[Side], act: &[u8]) -> Vec<u8> {
    let pick = |by: u8| {
        let all: Vec<&Vec<u8>> = sides.iter().flat_map(|side| &side.sent).collect();
        all.get(usize::from(by) % all.len().max(1))
            .map_or_else(Vec::new, |sent| (*sent).clone())
    };
    let mut sent = pick(act[1]);
    match act[0] & 15 {
        0 if !sent.is_empty() => {
            let at = usize::from(act[2]) % sent.len();
            sent[at] ^= 1 << (act[1] & 7);
        }
        1 => sent.truncate(usize::from(act[2])),
        2 => {
            let other = pick(act[2]);
            let at = sent.len() / 2;
            sent.truncate(at);
            sent.extend_from_slice(other.get(at..).unwrap_or_default());
        }
        3 => sent.push(act[2]),
        _ => {}
    }

    sent
}

fn check(side: &Side, sides: &[Side]) {
    let matches_transcript = |other: &Side| match side.initiator {
        // The initiator receives the last message, so both transcripts are complete.
        true => other.received == side.sent && other.sent == side.received,
        // The responder's last message (its proof that it knows the cookie) may still be in transit, so compare only
        // the first message that it sent.
        false => other.sent == side.received && other.received[..] == side.sent[..1],
    };

    let partner = sides
        .iter()
        .find(|other| other.initiator != side.initiator && matches_transcript(other) || done(other, side));
    let Some(partner) = partner else { panic!("{} accepted a transcript that no partner sent", side.member) };
    assert_eq!(partner.cookie, side.cookie, "the partner has the same cookie");
    assert!(side.peer.as_ref().is_some_and(|peer| peer.member == partner.member), "the peer is the partner");
    assert_ne!(partner.member.node, side.member.node);
}

/// Whether `other` has accepted too, and the two transcripts match.
fn done(other: &Side, side: &Side) -> bool {
    other.peer.is_some() && other.sent == side.received && other.received == side.sent
}

struct Side {
    member: Member,
    cookie: &'static str,
    initiator: bool,
    machine: Handshake,
    sent: Vec<Vec<u8>>,
    /// The messages that this side handled without an error.
    received: Vec<Vec<u8>>,
    peer: Option<Peer>,
    over: bool,
}

impl Side {
    fn new(name: &str, cookie: &'static str, initiator: bool, nonce: u8) -> Side {
        let member = Member { node: NodeId::new(name).expect("a name"), boot: Boot(7) };
        let secret = Cookie::new(format!("the cookie {cookie}")).expect("long enough");
        let config = HandshakeConfig::new(member.clone(), "127.0.0.1:1", "c", &secret).expect("in bounds");
        let (machine, sent) = match initiator {
            true => {
                let (machine, hello) = Handshake::initiator(config, [nonce; 32]).expect("in bounds");
                (machine, vec![hello])
            }
            false => (Handshake::responder(config, [nonce; 32]), vec![]),
        };

        Side {
            member,
            cookie,
            initiator,
            machine,
            sent,
            received: vec![],
            peer: None,
            over: false,
        }
    }

    fn receive(&mut self, sent: Vec<u8>) {
        let step = self.machine.handle(&sent, |_| Some(Boot(3)));
        if self.over {
            assert!(step.is_err(), "a finished handshake rejects further input");
            return;
        }

        match step {
            Ok(Step::Send(answer)) => self.sent.push(answer),
            Ok(Step::Done { send, peer }) => {
                self.sent.extend(send);
                self.peer = Some(peer);
                self.over = true;
            }
            Err(_) => {
                self.over = true;
                return;
            }
        }
        self.received.push(sent);
    }
}

//! The link handshake: nodes of the same cluster accept each other, and all other peers are rejected.

use std::collections::BTreeMap;

use fuzz_bodies::handshake as adversary;
use process_hub_core::id::{Boot, Member, NodeId};
use process_hub_core::wire::{
    Cookie, HANDSHAKE_LIMIT, Handshake, HandshakeConfig, HandshakeError, Peer, Step, VERSIONS,
};
use proptest::prelude::*;

const SECRET: &str = "a cookie of more than thirty-two bytes";

fn member(name: &str) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(100) }
}

fn cookie(secret: &str) -> Cookie {
    Cookie::new(secret).unwrap()
}

fn config(name: &str) -> HandshakeConfig {
    with_cookie(name, SECRET)
}

fn with_cookie(name: &str, secret: &str) -> HandshakeConfig {
    HandshakeConfig::new(member(name), format!("{name}:7401"), "default", &cookie(secret)).unwrap()
}

/// Both ends of a handshake, and the messages exchanged so far.
struct Pair {
    initiator: Handshake,
    responder: Handshake,
    /// All messages sent, in order. The initiator sends first.
    sent: Vec<Vec<u8>>,
}

type Outcome = Result<Peer, HandshakeError>;

impl Pair {
    fn new(initiator: HandshakeConfig, responder: HandshakeConfig) -> Pair {
        Pair::with_nonces(initiator, responder, [[1; 32], [2; 32]])
    }

    fn with_nonces(initiator: HandshakeConfig, responder: HandshakeConfig, nonces: [[u8; 32]; 2]) -> Pair {
        let (initiator, hello) = Handshake::initiator(initiator, nonces[0]).unwrap();
        Pair {
            initiator,
            responder: Handshake::responder(responder, nonces[1]),
            sent: vec![hello],
        }
    }

    fn run(&mut self) -> (Outcome, Outcome) {
        self.run_through(|_, sent| sent)
    }

    /// Runs the handshake to its end, passing each message through `change`. Refusals are delivered too.
    fn run_through(&mut self, mut change: impl FnMut(usize, Vec<u8>) -> Vec<u8>) -> (Outcome, Outcome) {
        let known = BTreeMap::from([("n1", Boot(41)), ("n2", Boot(42))]);
        let mut outcomes = [None, None];
        for turn in 0.. {
            let Some(sent) = self.sent.get(turn) else { break };
            let sent = change(turn, sent.clone());
            let listener = (turn + 1) % 2;
            let machine = if listener == 0 { &mut self.initiator } else { &mut self.responder };
            let answer = match machine.handle(&sent, |name| known.get(name.as_str()).copied()) {
                Ok(Step::Send(answer)) => Some(answer),
                Ok(Step::Done { send, peer }) => {
                    outcomes[listener] = Some(Ok(peer));
                    send
                }
                Err(error) => {
                    outcomes[listener].get_or_insert(Err(error));
                    machine.refusal().map(<[u8]>::to_vec)
                }
            };

            self.sent.extend(answer);
        }

        let [initiator, responder] = outcomes.map(|outcome| outcome.unwrap_or(Err(HandshakeError::Over)));
        (initiator, responder)
    }
}

fn peer(name: &str, known: u64) -> Peer {
    Peer {
        member: member(name),
        addr: format!("{name}:7401").into(),
        known: Some(Boot(known)),
        version: *VERSIONS.end(),
    }
}

#[test]
fn shared_cookie_authenticates_both_sides() {
    let mut pair = Pair::new(config("n1"), config("n2"));
    // Each side learns the boot number that the other side last knew for it.
    assert_eq!(pair.run(), (Ok(peer("n2", 41)), Ok(peer("n1", 42))));
    assert_eq!(pair.sent.len(), 4);
    assert!(pair.sent.iter().all(|sent| sent.len() < 256));

    let late = pair.initiator.handle(&pair.sent[3], |_| None);
    assert_eq!(late, Err(HandshakeError::Over));
    assert_eq!(pair.initiator.refusal(), None);
}

#[test]
fn the_handshakes_bytes_never_change() {
    // Every message contains the version range, so use the range that the golden file has.
    let mut pair = Pair::new(config("n1").versions(2..=2), config("n2").versions(2..=2));
    pair.run().0.unwrap();

    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/data/handshake.txt");
    let words: String = pair
        .sent
        .iter()
        .map(|sent| sent.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n")
        .collect();

    // Regenerate the file only for a deliberate change of protocol.
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(file, &words).unwrap();
    }
    assert_eq!(words, std::fs::read_to_string(file).unwrap(), "a difference here is a change of protocol");
}

#[test]
fn responder_rejects_wrong_cookie_first() {
    let mut pair = Pair::new(config("n1"), with_cookie("n2", "another cookie"));
    let (initiator, responder) = pair.run();
    assert_eq!(initiator, Err(HandshakeError::Refused));
    assert_eq!(responder, Err(HandshakeError::Cookie { node: member("n1").node }));
    assert_eq!(pair.sent.len(), 4, "two hellos, a proof, a refusal: the responder proves nothing");
    assert_eq!(pair.sent[3].len(), 9, "the refusal reveals no reason");
}

#[test]
fn a_responder_without_the_cookie_is_not_believed() {
    // The rogue responder ignores the initiator's proof, and answers with a proof made with its own cookie.
    let mut honest = Pair::new(config("n1"), config("n2"));
    let mut rogue = Pair::new(with_cookie("n1", "another cookie"), with_cookie("n2", "another cookie"));
    rogue.run().0.unwrap();
    let forged = rogue.sent[3].clone();
    let (initiator, _) = honest.run_through(|turn, sent| if turn == 3 { forged.clone() } else { sent });
    assert_eq!(initiator, Err(HandshakeError::Cookie { node: member("n2").node }));
}

#[test]
fn cookies_can_be_changed_node_by_node() {
    let old = || with_cookie("n1", "the old cookie");
    let both = |name| with_cookie(name, "the new cookie").previous(&cookie("the old cookie"));
    let new = || with_cookie("n2", "the new cookie");
    let twice = with_cookie("n1", "the old cookie").previous(&cookie("the old cookie"));
    for (initiator, responder) in
        [(twice, both("n2")), (old(), both("n2")), (both("n2"), old()), (both("n1"), both("n2")), (new(), both("n1"))]
    {
        let (initiator, responder) = Pair::new(initiator, responder).run();
        assert!(initiator.is_ok() && responder.is_ok());
    }

    let (initiator, responder) = Pair::new(old(), new()).run();
    assert!(initiator.is_err() && responder.is_err());
}

#[test]
fn cluster_mismatch_is_named_only_locally() {
    let other = HandshakeConfig::new(member("n2"), "n2:7401", "other", &cookie(SECRET)).unwrap();
    let mut pair = Pair::new(config("n1"), other);
    let (initiator, responder) = pair.run();
    let named = HandshakeError::Cluster { node: member("n1").node, ours: "other".into(), theirs: "default".into() };
    assert_eq!((initiator, responder), (Err(HandshakeError::Refused), Err(named.clone())));
    assert!(named.to_string().contains("`default`") && named.to_string().contains("`other`"));
    assert!(!String::from_utf8_lossy(&pair.sent[1]).contains("other"));
}

#[test]
fn disjoint_versions_fail_on_both_sides() {
    let mut pair = Pair::new(config("n1").versions(1..=1), config("n2").versions(2..=3));
    let (initiator, responder) = pair.run();
    assert_eq!(initiator, Err(HandshakeError::Version { ours: 1..=1, theirs: 2..=3 }));
    assert_eq!(responder, Err(HandshakeError::Version { ours: 2..=3, theirs: 1..=1 }));
    assert!(initiator.unwrap_err().to_string().contains("versions 2 to 3, this node 1 to 1"));

    let next = *VERSIONS.end() + 1;
    let (initiator, responder) = Pair::new(config("n1"), config("n2").versions(next..=next)).run();
    assert_eq!(initiator, Err(HandshakeError::Version { ours: VERSIONS, theirs: next..=next }));
    assert_eq!(responder, Err(HandshakeError::Version { ours: next..=next, theirs: VERSIONS }));

    let mut pair = Pair::new(config("n1").versions(1..=5), config("n2").versions(3..=4));
    let (initiator, responder) = pair.run();
    assert_eq!((initiator.unwrap().version, responder.unwrap().version), (4, 4));
}

#[test]
fn versions_cannot_be_downgraded() {
    let mut pair = Pair::new(config("n1").versions(1..=2), config("n2").versions(1..=2));
    let down = |turn: usize, mut sent: Vec<u8>| {
        if turn < 2 {
            sent[7] = 1;
        }
        sent
    };
    let (initiator, responder) = pair.run_through(down);
    assert!(initiator.is_err() && responder.is_err(), "both would have spoken version 1");
}

#[test]
fn a_node_does_not_talk_to_itself() {
    let (initiator, responder) = Pair::new(config("n1"), config("n1")).run();
    assert_eq!((initiator, responder), (Err(HandshakeError::Myself), Err(HandshakeError::Myself)));

    let twin = Member { boot: Boot(200), ..member("n1") };
    let twin = HandshakeConfig::new(twin, "n1:7402", "default", &cookie(SECRET)).unwrap();
    let (initiator, responder) = Pair::new(config("n1"), twin).run();
    assert_eq!(initiator, Err(HandshakeError::SameName { node: member("n1").node, boot: Boot(200) }));
    assert_eq!(responder, Err(taken("n1", "n1")));
}

/// The `NameTaken` error in which the node `by` reports that the name `holder` is in use, at the address that
/// [`config`] gives it.
fn taken(holder: &str, by: &str) -> HandshakeError {
    HandshakeError::NameTaken { holder: member(holder), addr: format!("{holder}:7401").into(), by: member(by) }
}

/// If two processes have the same node name, the younger one gets `NameTaken`, regardless of which side dialled and of
/// which boot number is higher.
#[test]
fn younger_duplicate_learns_name_is_taken() {
    let seconds = std::time::Duration::from_secs;
    for boot in [1, 200] {
        let younger_with = |secret| {
            let member = Member { boot: Boot(boot), ..member("n1") };
            HandshakeConfig::new(member, "n1:7402", "default", &cookie(secret))
                .unwrap()
                .age(seconds(1))
        };
        let younger = || younger_with(SECRET);
        let older = || config("n1").age(seconds(2));
        let goes_on = Err(HandshakeError::SameName { node: member("n1").node, boot: Boot(boot) });
        assert_eq!(Pair::new(younger(), older()).run(), (Err(taken("n1", "n1")), goes_on.clone()));
        assert_eq!(Pair::new(older(), younger()).run(), (goes_on, Err(taken("n1", "n1"))));

        let mut pair = Pair::new(younger_with("another cookie"), older());
        let (initiator, _) = pair.run();
        assert_eq!((initiator, pair.sent[3].len()), (Err(HandshakeError::Refused), 9), "no reason given");
    }
}

#[test]
fn authenticated_peer_learns_name_holder() {
    let first = Member { boot: Boot(7), ..member("n1") };
    let addr = "n1:1".into();
    let name_taken = |by| Err(HandshakeError::NameTaken { holder: first.clone(), addr: "n1:1".into(), by: member(by) });

    // The responder sends the refusal instead of its proof.
    let mut pair = Pair::new(config("n1"), config("n2"));
    assert_eq!(pair.responder.name_taken(&first, &addr), Err(HandshakeError::Over), "not authenticated yet");
    let hello = pair.responder.handle(&pair.sent[0], |_| None);
    let Ok(Step::Send(hello)) = hello else { panic!("{hello:?}") };
    let proof = pair.initiator.handle(&hello, |_| None);
    let Ok(Step::Send(proof)) = proof else { panic!("{proof:?}") };
    assert!(matches!(pair.responder.handle(&proof, |_| None), Ok(Step::Done { .. })));
    let refusal = pair.responder.name_taken(&first, &addr).unwrap();
    assert_eq!(pair.initiator.handle(&refusal, |_| None), name_taken("n2"));

    // The initiator sends the refusal as its first message after the handshake.
    let mut pair = Pair::new(config("n2"), config("n1"));
    assert!(pair.run().0.is_ok());
    let mut refusal = pair.initiator.name_taken(&first, &addr).unwrap();
    assert_eq!(pair.responder.handle(&refusal, |_| None), name_taken("n2"));
    let mut pair = Pair::new(config("n2"), config("n1"));
    assert!(pair.run().0.is_ok());
    *refusal.last_mut().unwrap() ^= 1;
    assert_eq!(pair.responder.handle(&refusal, |_| None), Err(HandshakeError::Cookie { node: member("n2").node }));
}

#[test]
fn misconfiguration_errors_are_flagged() {
    use HandshakeError::{Cluster, Cookie, Limits, Malformed, Myself, Over, Reflected, Refused, SameName, Stranger};

    let node = member("n1").node;
    let settings = [
        HandshakeError::Version { ours: 1..=1, theirs: 2..=3 },
        Cluster { node: node.clone(), ours: "other".into(), theirs: "default".into() },
        Limits { node: node.clone() },
        Cookie { node: node.clone() },
        SameName { node, boot: Boot(200) },
    ];

    assert!(settings.iter().all(HandshakeError::is_setting));
    assert!(
        ![Stranger, Myself, Reflected, Refused, Malformed("?"), Over]
            .iter()
            .any(HandshakeError::is_setting)
    );
}

#[test]
fn a_nodes_reflected_messages_do_not_authenticate() {
    // Reflect the initiator's hello back to it.
    let mut pair = Pair::new(config("n1"), config("n2"));
    let hello = pair.sent[0].clone();
    assert_eq!(pair.initiator.handle(&hello, |_| None), Err(HandshakeError::Reflected));

    // Reflect the initiator's proof back to it, as if it were the responder's.
    let mut pair = Pair::new(config("n1"), config("n2"));
    let mut proof = vec![];
    let (initiator, _) = pair.run_through(|turn, sent| match turn {
        2 => {
            proof = sent.clone();
            sent
        }
        3 => proof.clone(),
        _ => sent,
    });
    assert_eq!(initiator, Err(HandshakeError::Cookie { node: member("n2").node }));
}

#[test]
fn replayed_session_does_not_authenticate() {
    let mut recorded = Pair::new(config("n1"), config("n2"));
    recorded.run().0.unwrap();

    // Replay the initiator's messages to a responder with a fresh nonce.
    let mut replay = Pair::with_nonces(config("n1"), config("n2"), [[1; 32], [3; 32]]);
    let (_, responder) = replay.run_through(|turn, sent| if turn == 2 { recorded.sent[2].clone() } else { sent });
    assert_eq!(responder, Err(HandshakeError::Cookie { node: member("n1").node }));

    // Replay the responder's messages to an initiator with a fresh nonce.
    let mut replay = Pair::with_nonces(config("n1"), config("n2"), [[4; 32], [2; 32]]);
    let (initiator, _) =
        replay.run_through(|turn, sent| if turn % 2 == 1 { recorded.sent[turn].clone() } else { sent });
    assert!(initiator.is_err());
}

/// The responder's last message holds exactly one proof and no boot number. The initiator rejects it if anything is
/// added in transit.
#[test]
fn nothing_can_be_added_to_the_last_proof() {
    let known = |sent: &mut Vec<u8>| drop(sent.splice(9..10, [1, 5]));
    let another = |sent: &mut Vec<u8>| {
        sent[10] = 2;
        sent.extend([0; 32]);
    };
    for add in [&known as &dyn Fn(&mut Vec<u8>), &another] {
        let (initiator, responder) = Pair::new(config("n1"), config("n2")).run_through(|turn, mut sent| {
            if turn == 3 {
                add(&mut sent);
            }
            sent
        });
        assert_eq!(initiator, Err(HandshakeError::Cookie { node: member("n2").node }));
        assert!(responder.is_ok());
    }
}

#[test]
fn a_handshake_is_bound_to_its_channel() {
    // Different exporters model an attacker who relays the handshake unchanged from one TLS channel to another.
    let (initiator, responder) = Pair::new(config("n1").exporter([1; 32]), config("n2").exporter([2; 32])).run();
    assert!(initiator.is_err() && responder.is_err());
    let (initiator, responder) = Pair::new(config("n1").exporter([1; 32]), config("n2").exporter([1; 32])).run();
    assert!(initiator.is_ok() && responder.is_ok());
}

#[test]
fn any_flipped_bit_fails_handshake() {
    let mut honest = Pair::new(config("n1"), config("n2"));
    honest.run().0.unwrap();
    for (turn, message) in honest.sent[..4].iter().enumerate() {
        for at in 0..message.len() * 8 {
            let flip = |now: usize, mut sent: Vec<u8>| {
                if now == turn {
                    sent[at / 8] ^= 1 << (at % 8);
                }
                sent
            };

            let (initiator, responder) = Pair::new(config("n1"), config("n2")).run_through(flip);
            assert!(initiator.is_err(), "bit {at} of turn {turn}");
            assert!(turn == 3 || responder.is_err(), "bit {at} of turn {turn}");
        }
    }
}

#[test]
fn any_truncated_message_fails_handshake() {
    let mut honest = Pair::new(config("n1"), config("n2"));
    honest.run().0.unwrap();
    for (turn, message) in honest.sent[..4].iter().enumerate() {
        for len in 0..message.len() {
            let cut = |now: usize, mut sent: Vec<u8>| {
                if now == turn {
                    sent.truncate(len);
                }
                sent
            };
            assert!(Pair::new(config("n1"), config("n2")).run_through(cut).0.is_err());
        }
    }
}

#[test]
fn strangers_are_refused_without_an_answer() {
    for sent in [&b""[..], b"GET / HTTP/1.1\r\n\r\n", &[0; 600]] {
        let mut responder = Handshake::responder(config("n1"), [1; 32]);
        assert_eq!(responder.handle(sent, |_| None), Err(HandshakeError::Stranger));
        assert_eq!(responder.refusal(), None);
    }

    let mut responder = Handshake::responder(config("n1"), [1; 32]);
    assert_eq!(responder.handle(&[b'P'; HANDSHAKE_LIMIT], |_| None), Err(HandshakeError::Stranger));

    let mut responder = Handshake::responder(config("n1"), [1; 32]);
    let long = vec![b'P'; HANDSHAKE_LIMIT + 1];
    assert!(matches!(responder.handle(&long, |_| None), Err(HandshakeError::Malformed(_))));
}

#[test]
fn secrets_are_not_shown() {
    let config = config("n1").previous(&cookie("an older cookie"));
    let (machine, _) = Handshake::initiator(config.clone(), [9; 32]).unwrap();
    let shown = format!("{:?} {config:?} {machine:?}", cookie(SECRET));
    assert!(shown.starts_with("Cookie(redacted)") && shown.contains("Key(redacted)"));
    assert!(!shown.contains(SECRET) && !shown.contains(&format!("{:?}", SECRET.as_bytes())));
    let key = *b"Coo";
    assert!(!shown.contains(&format!("{key:?}")));
}

#[test]
fn short_cookies_are_refused_or_called_weak() {
    assert!(Cookie::new("1234567").unwrap_err().to_string().contains("at least 8"));
    assert!(cookie("12345678").is_weak());
    assert!(cookie(&SECRET[..31]).is_weak() && !cookie(&SECRET[..32]).is_weak());
}

#[test]
fn sizes_are_checked_at_the_start() {
    let error = HandshakeConfig::new(member("n1"), "n1:1", "", &cookie(SECRET)).unwrap_err();
    assert_eq!(error.field, "cluster");
    let error = HandshakeConfig::new(member("n1"), "x".repeat(257), "c", &cookie(SECRET)).unwrap_err();
    assert_eq!(error.field, "advertise");
}

/// Adversary scripts that mostly deliver messages unchanged, so that some handshakes succeed.
fn acts() -> impl Strategy<Value = Vec<u8>> {
    let act = prop_oneof![
        6 => (0..6_u8, any::<u8>(), any::<u8>()).prop_map(|(to, choice, more)| [(to << 4) | 15, choice, more]),
        1 => any::<[u8; 3]>(),
    ];
    proptest::collection::vec(act, 0..40).prop_map(|acts| acts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::size(200, 2_000)))]

    #[test]
    fn man_in_the_middle_cannot_authenticate(script in acts()) {
        adversary::run(&script);
    }

    #[test]
    fn any_bytes_are_refused_cleanly(script in proptest::collection::vec(any::<u8>(), 0..200), sent in proptest::collection::vec(any::<u8>(), 0..100)) {
        adversary::run(&script);
        let mut responder = Handshake::responder(config("n1"), [1; 32]);
        prop_assert!(responder.handle(&sent, |_| None).is_err());
        let framed: Vec<u8> = b"PHUB\0\x01\0\x01".iter().chain(&sent).copied().collect();
        let mut responder = Handshake::responder(config("n1"), [1; 32]);
        prop_assert!(responder.handle(&framed, |_| None).is_err());
    }
}

/// Shows that the fuzz oracle is not vacuous: with messages delivered in order, links do open.
#[test]
fn the_adversary_can_be_honest() {
    // Deliver n1's hello to n2, n2's answer to n1, and so on. The second argument of `deliver` is an index into all of
    // n1's messages followed by all of n2's, so it shifts as more are sent.
    let deliver = |to: u8, choice: u8| [(to << 4) | 15, choice, 0];
    let script = [deliver(1, 0), deliver(0, 1), deliver(1, 1), deliver(0, 3)].concat();
    adversary::run(&script);
    assert_eq!(adversary::opened(&script), 2);
}

#[test]
fn node_name_must_match_certificate() {
    let certified = |names: &[&str]| config("n1").certified(names.iter().map(|name| member(name).node).collect());
    let (initiator, responder) = Pair::new(certified(&["n2", "n3"]), config("n2")).run();
    assert!(initiator.is_ok() && responder.is_ok());
    let refused = HandshakeError::Certificate { node: member("n2").node };
    assert!(refused.is_setting(), "the operator must see this error");

    let refused = Err(refused);
    for names in [&["n3"][..], &[]] {
        assert_eq!(Pair::new(certified(names), config("n2")).run().0, refused);
        assert_eq!(Pair::new(config("n2"), certified(names)).run().1, refused);
    }
}

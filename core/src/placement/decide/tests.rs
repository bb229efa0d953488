//! Table-driven tests of `decide` and `targets`, and checks of invariants for every combination of instance states
//! (claims) on three nodes.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::*;
use crate::id::Boot;
use crate::membership::view::{Members, ViewMember};
use crate::placement::targets::{TargetInputs, targets};
use crate::wire::protocol::{Attributes, Phase};

const COLD: Policy = Policy {
    ranks_rivals: false,
    keeps_last_replica: false,
    is_hot_swap: false,
    hands_over: false,
    merges_surplus_state: true,
    one_active: false,
    autonomous: false,
    leased: false,
};
const HOT: Policy = Policy { is_hot_swap: true, ..COLD };
const COLD_HANDOVER: Policy = Policy { hands_over: true, ..COLD };
const HOT_HANDOVER: Policy = Policy { hands_over: true, ..HOT };
const ROLES: Policy = Policy { one_active: true, ..COLD };

struct Nodes([NodeId; 3]);

impl Nodes {
    fn new() -> Self {
        Self(["a", "b", "c"].map(|name| NodeId::new(name).unwrap()))
    }

    fn named(&self, names: &str) -> Vec<&NodeId> {
        names.bytes().map(|name| &self.0[usize::from(name - b'a')]).collect()
    }

    /// Parses claims such as `a:serves b:kept`. A later claim has the higher token.
    fn claims(&self, text: &str) -> Vec<Claim<'_>> {
        let claim = |(word, token): (&str, u64)| {
            let (node, does) = word.split_once(':').unwrap();
            let state = match does {
                "starts" | "fails" => Starting,
                "standby" => Standby,
                "kept" => Kept,
                "ends" => Stopping,
                _ => Running,
            };

            let stamp = Stamp {
                sequence: 1,
                state,
                role: if does == "leads" { Role::Active } else { Role::Passive },
            };

            Claim {
                node: self.named(node)[0],
                stamp,
                token: (0, token),
                is_backing_off: does == "fails",
                is_deposit: false,
                outdated: does == "outdated",
                started_alone_boot: None,
                heal_rank: None,
            }
        };

        text.split_whitespace().zip(1..).map(claim).collect()
    }
}

/// Checks `decide` against a table whose rows are claims, targets and expected grants.
fn check(policy: Policy, table: &[(&str, &str, &str)]) {
    let nodes = Nodes::new();
    for (claims, targets, expected) in table {
        let words = |Grant { to, act, .. }| match act {
            Act::HandOver(node, _) => format!("{to} HandOver({node})"),
            Act::Merge(node, _) => format!("{to} Merge({node})"),
            act => format!("{to} {act:?}"),
        };
        let mut parsed = nodes.claims(claims);

        // Without roles every copy is active, except those left passive by an earlier redundancy setting.
        for (claim, _) in parsed
            .iter_mut()
            .zip(claims.split_whitespace())
            .filter(|(_, word)| !policy.one_active && !word.ends_with("passive"))
        {
            claim.stamp.role = Role::Active;
        }

        let grants: Vec<String> = decide(&parsed, &nodes.named(targets), policy).into_iter().map(words).collect();
        assert_eq!(grants.join(", "), *expected, "{claims} -> {targets}");
    }
}

#[test]
fn leftover_passive_copies_are_promoted() {
    check(
        COLD,
        &[
            ("a:passive", "a", "a Promote"),
            ("a:serves b:passive", "ab", "b Promote"),
            ("a:passive b:serves", "a", "b End(Superseded)"),
            ("a:passive b:ends", "a", ""),
        ],
    );
}

#[test]
fn leftover_passive_copy_serves_while_it_moves() {
    check(
        HOT,
        &[
            ("a:passive b:serves", "bc", "c Replace, a Promote"),
            ("a:passive b:serves c:fails", "bc", "a Promote"),
            ("a:passive b:passive c:starts", "bc", "b Promote, a Promote"),
            ("a:passive b:serves c:serves", "bc", "a End(Moved)"),
        ],
    );
    check(Policy { leased: true, ..HOT }, &[("a:passive", "b", "a Promote"), ("a:passive b:starts", "b", "")]);
}

#[test]
fn cold_swap_never_exceeds_the_copy_count() {
    check(
        COLD,
        &[
            ("", "ab", "a Run, b Run"),
            ("a:serves", "a", ""),
            ("a:fails", "a", ""),
            ("a:serves", "b", "a End(Moved)"),
            ("a:starts", "b", "a End(Moved)"),
            ("a:ends", "b", ""),
            ("a:outdated", "b", ""),
            ("a:serves", "bc", "a End(Moved), b Run"),
            ("a:serves b:serves", "a", "b End(Superseded)"),
            ("a:serves", "", "a End(Leaving)"),
        ],
    );
}

#[test]
fn hot_swap_waits_for_the_replacement() {
    check(
        HOT,
        &[
            ("a:serves", "b", "b Replace"),
            ("a:serves b:starts", "b", ""),
            ("a:serves b:serves", "b", "a End(Moved)"),
            ("a:serves b:serves", "c", "a End(Moved)"),
        ],
    );
}

#[test]
fn autonomous_starts_wait_only_under_leases() {
    let autonomous = Policy { autonomous: true, ..COLD };
    check(autonomous, &[("a:starts", "b", "a End(Moved), b Run")]);
    check(
        Policy { leased: true, ..autonomous },
        &[
            ("a:serves", "b", "a End(Moved), b Run"),
            ("a:ends b:serves", "c", "b End(Moved)"),
            ("a:starts", "b", "a End(Moved)"),
        ],
    );
}

#[test]
fn handover_is_granted_step_by_step() {
    check(
        COLD_HANDOVER,
        &[
            ("a:serves", "b", "a Keep { yields: false }"),
            ("a:kept", "b", "b StandBy { inherits: true }"),
            ("a:kept b:standby", "b", "a HandOver(b)"),
            ("a:kept b:standby", "c", "b End(NotNeeded)"),
            ("a:kept", "a", "a Run"),
            ("a:kept", "", ""),
        ],
    );

    check(
        HOT_HANDOVER,
        &[
            ("a:serves", "b", "b StandBy { inherits: false }"),
            ("a:serves b:standby", "b", "a HandOver(b)"),
            ("a:serves b:standby", "a", "b End(NotNeeded)"),
            ("b:standby", "c", "b Serve"),
        ],
    );
}

#[test]
fn divergent_states_are_merged_or_dropped() {
    check(
        COLD_HANDOVER,
        &[
            ("a:serves b:serves", "a", "b Keep { yields: true }"),
            ("a:serves b:serves", "c", "a Keep { yields: true }"),
            ("b:kept a:serves", "c", "b Merge(a)"),
            ("a:serves b:kept", "c", "a Keep { yields: true }"),
            ("a:kept b:kept c:standby", "c", "b HandOver(c)"),
        ],
    );

    check(
        Policy { merges_surplus_state: false, ..HOT_HANDOVER },
        &[
            ("a:serves b:serves", "a", "a End(Superseded)"),
            ("b:serves a:serves", "a", "b End(Superseded)"),
            ("a:serves b:kept", "a", "a End(Superseded)"),
            ("b:kept a:serves", "a", "b End(Superseded)"),
            ("a:serves b:kept", "c", "a End(Superseded)"),
            ("a:kept b:kept", "a", "a End(Superseded)"),
            ("a:kept b:kept c:standby", "c", "a End(Superseded), c End(NotNeeded)"),
        ],
    );
}

#[test]
fn one_copy_is_active() {
    check(
        Policy { is_hot_swap: true, ..ROLES },
        &[("a:serves b:serves", "ca", "c Replace, a Promote"), ("a:serves b:fails c:fails", "bc", "a Promote")],
    );

    check(
        ROLES,
        &[
            ("a:serves b:serves", "ab", "a Promote"),
            ("a:starts b:serves", "ab", ""),
            ("a:fails b:serves", "ab", "b Promote"),
            ("a:serves b:leads", "ab", ""),
            ("a:leads b:leads", "ab", "b Demote"),
            ("a:serves c:leads", "ab", "c End(Moved)"),
        ],
    );
}

#[test]
fn leased_copy_is_promoted_before_replacement() {
    check(
        Policy { is_hot_swap: true, leased: true, ..ROLES },
        &[("a:passive", "b", "a Promote"), ("a:leads", "b", "b Replace")],
    );
}

#[test]
fn decisions_never_duplicate_children_or_lose_state() {
    let nodes = Nodes::new();
    let states = ["", "starts", "fails", "serves", "leads", "standby", "kept", "ends", "outdated"];
    let ways = [
        ROLES,
        COLD_HANDOVER,
        HOT_HANDOVER,
        Policy { merges_surplus_state: false, ..COLD_HANDOVER },
        Policy { merges_surplus_state: false, ..HOT_HANDOVER },
    ];

    for number in 0..states.len().pow(3) {
        let all = [("a", number % 9), ("b", number / 9 % 9), ("c", number / 81)]
            .into_iter()
            .filter(|(_, at)| *at > 0);
        let text = all
            .map(|(node, at)| format!("{node}:{}", states[at]))
            .collect::<Vec<_>>()
            .join(" ");
        let claims = nodes.claims(&text);
        for (policy, target) in ways
            .into_iter()
            .flat_map(|policy| ["a", "b", "c"].map(|target| (policy, target)))
        {
            let grants = decide(&claims, &nodes.named(target), policy);
            let context = format!("{text} -> {target}, {policy:?}: {grants:?}");
            for grant in &grants {
                let mut others = claims.iter().filter(|claim| *claim.node != grant.to);
                match grant.act {
                    Act::Run | Act::Serve => assert!(others.all(|claim| claim.is_current_in(Kept)), "{context}"),
                    Act::Promote => assert!(others.all(|claim| claim.stamp.role == Role::Passive), "{context}"),
                    _ => {}
                }
            }

            let ends = |claim: &Claim<'_>| {
                grants
                    .iter()
                    .any(|grant| grant.to == *claim.node && matches!(grant.act, Act::End(_)))
            };
            let states: Vec<_> = claims
                .iter()
                .filter(|claim| policy.hands_over && (claim.is_current_in(Running) || claim.is_current_in(Kept)))
                .collect();
            let dropped = states.iter().filter(|claim| ends(claim)).count();
            assert!(dropped == 0 || !policy.merges_surplus_state && dropped < states.len(), "{context}");

            let changes =
                |claim: &Claim<'_>| claim.outdated || claim.is_current_in(Starting) || claim.is_current_in(Stopping);
            let rests = matches!(&claims[..], [one] if one.is_current_in(Running) && one.node.as_str() == target);
            assert!(
                !policy.hands_over || !grants.is_empty() || rests || claims.iter().any(changes),
                "stuck: {context}"
            );
        }
    }
}

#[test]
fn copies_stay_when_paused_or_unowned() {
    let nodes = Nodes::new();
    let seat = |phase, draining| ViewMember {
        boot: Boot(1),
        phase,
        attributes: Attributes { draining, ..Attributes::default() },
    };
    let ready = seat(Phase::Ready, false);
    let drains = seat(Phase::Ready, true);
    let leaves = seat(Phase::Leaving, false);

    // Columns: the view entry of node a (which runs the child), owners, cordoned owners, paused, expected targets.
    for (of_a, owners, cordoned, paused, expected) in [
        (&ready, "b", "", false, "b"),
        (&ready, "b", "", true, "a"),
        (&ready, "bc", "", true, "ab"),
        (&drains, "b", "", true, "b"),
        (&drains, "", "", false, "a"),
        (&drains, "b", "b", false, "a"),
        (&leaves, "b", "b", true, ""),
        (&ready, "", "", false, ""),
    ] {
        let members: Members = nodes
            .0
            .iter()
            .cloned()
            .zip([of_a, &ready, &ready].map(ViewMember::clone))
            .collect();

        let copies = owners.len().max(1);
        let owners = nodes.named(owners).into();
        let cordoned = nodes.named(cordoned).into();
        let wanted = TargetInputs {
            members: &members,
            owners,
            cordoned,
            stand_ins: Default::default(),
            copies,
            paused,
        };
        assert_eq!(targets(&wanted, &nodes.claims("a:serves")).to_vec(), nodes.named(expected), "{wanted:?}");

        if !paused {
            assert_eq!(targets(&wanted, &nodes.claims("a:kept")).to_vec(), nodes.named(expected), "{wanted:?}");
        }
    }
}

#[test]
fn available_owners_outrank_draining_nodes() {
    let nodes = Nodes::new();
    let cordoned = NodeId::new("d").unwrap();
    let seat = |draining| ViewMember {
        boot: Boot(1),
        phase: Phase::Ready,
        attributes: Attributes { draining, ..Attributes::default() },
    };
    let members: Members = nodes.0.iter().cloned().zip([true, true, false].map(seat)).collect();
    let owners = [&nodes.0[2], &cordoned][..].into();
    let cordoned = [&cordoned][..].into();
    let wanted = TargetInputs {
        members: &members,
        owners,
        cordoned,
        stand_ins: Default::default(),
        copies: 2,
        paused: true,
    };
    assert_eq!(targets(&wanted, &nodes.claims("a:serves b:serves")).to_vec(), nodes.named("cb"));
}

//! Each fact turns off only the checks whose premise it breaks.

use process_hub_history::checks::Check::{self, *};
use process_hub_history::checks::contract::{Faults, Memory, Premises};

const OF_MAIL: [Check; 3] = [Counted, Mailbox, Ordered];

/// The other checks that are off after `change`, on a hub with a quorum and cold handover.
fn disabled(faults: Faults, change: fn(&mut Premises)) -> Vec<Check> {
    let mut premises = Premises::new(faults);
    premises.has_quorum = true;
    premises.moves_are_cold = true;
    premises.some_hand_over = true;
    premises.all_hand_over = true;
    change(&mut premises);

    let enabled = premises.checks();
    Check::ALL
        .iter()
        .copied()
        .filter(|check| !enabled.contains(check) && !OF_MAIL.contains(check))
        .collect()
}

#[test]
fn each_level_of_faults_disables_more_checks() {
    assert_eq!(disabled(Faults::Planned, |_| {}), []);
    assert_eq!(disabled(Faults::Crashes, |_| {}), [Served]);
    assert_eq!(disabled(Faults::Remembered, |_| {}), [Moved, Served]);
    assert_eq!(disabled(Faults::Unforgotten, |_| {}), [Survives, Stopped, Moved, Served]);
    assert_eq!(disabled(Faults::Any, |_| {}), [Listed, Survives, Stopped, Moved, Served]);
    assert_eq!(Premises::new(Faults::Any).checks(), Check::ALWAYS);
}

#[test]
fn exclusion_needs_a_quorum_or_a_healthy_network() {
    assert_eq!(disabled(Faults::Crashes, |it| it.has_quorum = false), [Tokens, Served]);
    assert_eq!(
        disabled(Faults::Remembered, |it| it.has_quorum = false),
        [Stopped, Single, Cold, Tokens, Fresh, Moved, Served]
    );
    assert_eq!(
        disabled(Faults::Remembered, |it| it.has_long_pauses = true),
        [Stopped, Single, Cold, Fresh, Moved, Served]
    );
}

#[test]
fn settings_disable_the_checks_that_they_do_not_promise() {
    assert_eq!(disabled(Faults::Planned, |it| it.may_delay_children = true), [Moved, Served]);
    assert_eq!(disabled(Faults::Planned, |it| it.has_replicas = true), [Cold, Fresh]);
    assert_eq!(
        disabled(Faults::Remembered, |it| it.has_active_replicas = true),
        [Single, Cold, Tokens, Fresh, Moved, Served]
    );
    assert_eq!(disabled(Faults::Planned, |it| it.moves_overlap = true), [Single, Cold, Fresh]);
    assert_eq!(disabled(Faults::Planned, |it| it.moves_are_cold = false), [Cold]);
    assert_eq!(disabled(Faults::Planned, |it| it.some_hand_over = false), [Fresh]);
    assert_eq!(disabled(Faults::Planned, |it| it.all_hand_over = false), [Moved]);
    assert_eq!(disabled(Faults::Planned, |it| it.moves_may_time_out = true), [Moved, Served]);
    assert_eq!(disabled(Faults::Planned, |it| it.may_fail_messages = true), [Served]);
}

#[test]
fn a_loss_is_planned_only_if_enough_informed_nodes_stay() {
    assert_eq!(Faults::of_node_loss(Memory::Shared, 2, 2), Faults::Planned);
    assert_eq!(Faults::of_node_loss(Memory::Shared, 2, 3), Faults::Remembered);
    assert_eq!(Faults::of_node_loss(Memory::Shared, 1, 0), Faults::Remembered);
    assert_eq!(Faults::of_node_loss(Memory::Saved, 2, 2), Faults::Remembered);
    assert_eq!(Faults::of_node_loss(Memory::Lost, 2, 2), Faults::Unforgotten);
}

#[test]
fn each_check_of_mail_has_its_premises() {
    let disabled = |change: fn(&mut Premises)| {
        let mut it = Premises::new(Faults::Planned);
        it.all_hand_over = true;
        it.accounts_for_casts = true;
        it.reports_room = true;
        change(&mut it);
        Vec::from_iter(OF_MAIL.into_iter().filter(|check| !it.checks().contains(check)))
    };

    assert_eq!(disabled(|it| it.may_fail_messages = true), []);
    assert_eq!(disabled(|it| it.faults = Faults::Crashes), [Mailbox, Ordered]);
    assert_eq!(disabled(|it| it.faults = Faults::Any), [Counted, Mailbox, Ordered]);
    assert_eq!(disabled(|it| it.all_hand_over = false), [Ordered]);
    assert_eq!(disabled(|it| it.reports_room = false), [Mailbox]);
    assert_eq!(disabled(|it| it.accounts_for_casts = false), [Counted, Mailbox]);
}

//! Written runs in which a child moves with a full mailbox. `sabotage.rs` repeats them with defects.

use process_hub_simtests::decisions::{Contract, Faults, MailSetup, Script};
use process_hub_simtests::{Report, replay};

pub(crate) const SECOND: u64 = 1_000_000;

/// A planned run at 10 s, in which `c0` runs on `n1` and takes 10 ms for a message.
pub(crate) fn cluster(migration: &str, mailbox: usize) -> Script {
    let mut script = Script::new(1, 3);
    script
        .set("migration", migration)
        .set("partition", "divergence")
        .setup(|setup| {
            setup.contract = Some(Contract { faults: Faults::Planned, quorum: false });
            setup.mail = MailSetup { reports_room: true, handling: 10_000, ..MailSetup::default() };
            setup.mailbox = Some(mailbox);
            setup.long_quiet = false;
            setup.brief = true;
        });

    script.boot("n1").boot("n2").boot("n3");
    script.at(8 * SECOND).start("n1", &["c0"]);
    script.at(9 * SECOND).migrate("n1", "c0", "n1", 5 * SECOND).at(10 * SECOND);
    script
}

pub(crate) fn finish(script: &mut Script) -> Report {
    script.at(25 * SECOND).heal(&["n1", "n2", "n3"]);
    replay(script.decisions(), false).unwrap_or_else(|error| panic!("{error}"))
}

/// The mailbox holds more bytes than a link's queue.
pub(crate) fn large_casts(migration: &str) -> Script {
    let mut script = cluster(migration, 1_024);
    script
        .burst("n1", "c0", 300, 64 << 10, false)
        .migrate("n1", "c0", "n2", 5 * SECOND);
    script
}

/// One sender awaits each cast, while a mailbox of several parcels moves with belongings.
pub(crate) fn awaited_casts(migration: &str) -> Script {
    let mut script = cluster(migration, 64);
    script
        .setup(|setup| setup.mail.has_belongings = true)
        .burst("n3", "c0", 100, 64 << 10, true);
    script.at(10_200_000).migrate("n1", "c0", "n2", 5 * SECOND);
    script.at(10_500_000).migrate("n2", "c0", "n3", 5 * SECOND);
    script
}

/// A sender casts again while its earlier casts follow the child. After so long a pause, the sender's node no longer
/// flushes the child's former node, so only the successor can keep the order.
pub(crate) fn cast_after_a_pause(migration: &str) -> Script {
    let mut script = cluster(migration, 1_024);
    script.setup(|setup| {
        setup.mail.handling = SECOND / 10;
        setup.mail.omits_last_call = true;
    });

    script.burst("n3", "c0", 120, 64 << 10, true);
    script.at(17 * SECOND).migrate("n1", "c0", "n2", 5 * SECOND);
    script.at(17_014_000).burst("n3", "c0", 1, 0, true);
    script
}

/// The node leaves with a full mailbox, and further casts arrive while the child finishes its current message.
pub(crate) fn casts_during_a_leave(migration: &str) -> Script {
    let mut script = cluster(migration, 2);
    script.setup(|setup| setup.mail.handling = SECOND / 2);
    script.burst("n1", "c0", 2, 0, false).leave("n1", 10 * SECOND);
    script.at(10_300_000).burst("n3", "c0", 8, 0, false).at(22 * SECOND).boot("n1");
    script
}

/// A sender outruns the child, which then moves.
pub(crate) fn too_many_casts(migration: &str) -> Script {
    let mut script = cluster(migration, 2);
    script.burst("n1", "c0", 5, 0, false).migrate("n1", "c0", "n2", 5 * SECOND);
    script
}

//! Formats decisions as readable text.

use std::fmt;

use super::Decisions;
use crate::base::HostId;
use crate::world::act::{Act, Operation};
use crate::world::quirks::{Quirk, QuirkKind};

struct Node(HostId);

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

fn nodes(hosts: &[HostId]) -> String {
    hosts.iter().map(|host| Node(*host).to_string()).collect::<Vec<_>>().join(", ")
}

fn children(numbers: impl Iterator<Item = usize>) -> String {
    numbers.map(|number| format!("c{number}")).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Act::Boot { host, lower: false } => write!(f, "{} starts", Node(*host)),
            Act::Boot { host, lower: true } => write!(f, "{} starts with a lower boot", Node(*host)),
            Act::Crash { host, silent: false } => write!(f, "{} crashes", Node(*host)),
            Act::Crash { host, silent: true } => write!(f, "{} is switched off", Node(*host)),
            Act::RollOut { order, setting: None, .. } => write!(f, "{} restart one by one", nodes(order)),
            Act::RollOut { order, .. } => write!(f, "{} restart one by one with another setting", nodes(order)),
            Act::Wish { host, field, value } => write!(f, "{} is to start with {field} = {value}", Node(*host)),
            Act::Set { host, field, value } => write!(f, "{} sets {field} = {value} for all", Node(*host)),
            Act::Reconfigure => write!(f, "all go down, to start with other settings"),
            Act::Quiet => write!(f, "nothing happens until each part is at rest"),
            Act::Skew { host } => write!(f, "{} starts with other settings", Node(*host)),
            Act::Retype { host } => write!(f, "{} starts with other types of children", Node(*host)),
            Act::Upgrade { host, encoding } => write!(f, "{} starts with encoding {encoding:+}", Node(*host)),
            Act::Save { host } => write!(f, "{} saves what is declared", Node(*host)),
            Act::KillLeaver { host } => write!(f, "{} is killed as it leaves", Node(*host)),
            Act::Pause { host, span } => write!(f, "{} stands still for {} ms", Node(*host), span / 1_000),
            Act::Cut { from, to } => write!(f, "{} is cut from {}", Node(*to), Node(*from)),
            Act::Uncut { from, to } => write!(f, "{} hears {} again", Node(*to), Node(*from)),
            Act::SlowLink { from, to, factor } => write!(f, "{} to {} takes {factor} x", Node(*from), Node(*to)),
            Act::SlowNode { host, service } => write!(f, "{} takes {service} us an input", Node(*host)),
            Act::StallDisk { host, span } => write!(f, "the disk of {} stalls for {} ms", Node(*host), span / 1_000),
            Act::DeferMoves { host, limit } => write!(f, "{} defers moves for {} ms", Node(*host), limit / 1_000),
            Act::Disconnect { from, to } => write!(f, "the link of {} and {} breaks", Node(*from), Node(*to)),
            Act::Congest { from, to, span } => {
                write!(f, "the queue of {} to {} is full for {} ms", Node(*from), Node(*to), span / 1_000)
            }
            Act::Leave { host, hub_only: false, .. } => write!(f, "{} leaves", Node(*host)),
            Act::Leave { host, hub_only: true, .. } => write!(f, "{} leaves the hub", Node(*host)),
            Act::TryLeave { host, .. } => write!(f, "{} leaves if the quorum can spare it", Node(*host)),
            Act::LoseNameServer { host, span } => {
                write!(f, "{} resolves no names for {} ms", Node(*host), span / 1_000)
            }
            Act::Heal { core: survivors, .. } => write!(f, "all faults end, with {} left", nodes(survivors)),
            Act::ResetSize { host, size } => write!(f, "the size is reset to {size} at {}", Node(*host)),
            Act::Forget { host, gone } => write!(f, "forget({}) at {}", Node(*gone), Node(*host)),
            Act::BackUp { host } => write!(f, "the disk of {} is backed up", Node(*host)),
            Act::RestoreBackup { host } => write!(f, "{} restarts from its backup", Node(*host)),
            Act::Start { host, children: of, .. } => {
                write!(f, "start({}) at {}", children(of.iter().map(|declared| declared.child)), Node(*host))
            }
            Act::Stop { host, children: of, .. } => {
                write!(f, "stop({}) at {}", children(of.iter().copied()), Node(*host))
            }
            Act::GetOrStart { host, declared, .. } => write!(f, "get_or_start(c{}) at {}", declared.child, Node(*host)),
            Act::Cancel { host, child } => write!(f, "get_or_start(c{child}) is cancelled at {}", Node(*host)),
            Act::Call { host, child, .. } => write!(f, "call(c{child}) at {}", Node(*host)),
            Act::Burst { host, child, burst } => write!(f, "send(c{child}, {burst:?}) at {}", Node(*host)),
            Act::Cast { host, child, .. } => write!(f, "cast(c{child}) at {}", Node(*host)),
            Act::Migrate { host, child, to, .. } => write!(f, "migrate(c{child} to {}) at {}", Node(*to), Node(*host)),
            Act::Drain { host, .. } => write!(f, "{} is drained", Node(*host)),
            Act::Weight { host, weight } => write!(f, "{} weighs {weight}", Node(*host)),
            Act::Labels { host, labels } => write!(f, "{} has {labels} labels", Node(*host)),
            Act::Operate { host, what: operation } => write!(f, "{} at {}", operation.word(), Node(*host)),
            Act::Metadata { host, child, key, value, .. } => {
                write!(f, "change_metadata(c{child}, {key}, {value:?}) at {}", Node(*host))
            }
            Act::Explain { host, child } => write!(f, "explain(c{child}) at {}", Node(*host)),
            Act::Plan { host, leaves } => write!(f, "plan({} leaves) at {}", Node(*leaves), Node(*host)),
        }
    }
}

impl Operation {
    fn word(self) -> &'static str {
        match self {
            Operation::Cordon => "cordon",
            Operation::Uncordon => "uncordon",
            Operation::Undrain => "undrain",
            Operation::Pause => "pause",
            Operation::Resume => "resume",
        }
    }
}

impl fmt::Display for Quirk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = &self.of;
        let at = Node(self.host);
        let time = self.nth + 1;
        match self.what {
            QuirkKind::StartFails => write!(f, "start {time} of {of} fails at {at}"),
            QuirkKind::StartHangs => write!(f, "start {time} of {of} hangs at {at}"),
            QuirkKind::StartSlow => write!(f, "start {time} of {of} is slow at {at}"),
            QuirkKind::EndsInError => write!(f, "{of} fails at {at} after start {time}"),
            QuirkKind::EndsContent => write!(f, "{of} ends at {at} after start {time}"),
            QuirkKind::HangsOnStop => write!(f, "{of} hangs at {at} in stop {time}"),
            QuirkKind::CallFails => write!(f, "message {time} to {of} fails at {at}"),
            QuirkKind::Altered => write!(f, "start {time} of {of} is altered at {at}"),
            QuirkKind::AlteredBadly => write!(f, "start {time} of {of} is altered to another child's at {at}"),
            QuirkKind::DiskFails => write!(f, "the disk of {at} fails at start {time}"),
            QuirkKind::SaveFails => write!(f, "the disk of {at} takes nothing at save {time}"),
            QuirkKind::AlterHangs => write!(f, "the alter handler hangs at {at} in start {time} of {of}"),
            QuirkKind::RelayedTwice => write!(f, "relayed frame {time} by {of} comes twice at {at}"),
            QuirkKind::RelayedLate => write!(f, "relayed frame {time} by {of} comes late at {at}"),
            QuirkKind::StateRefused => write!(f, "{of} refuses its state at {at}, time {time}"),
            QuirkKind::StateHangs => write!(f, "{of} never gives its state at {at}, time {time}"),
            QuirkKind::StateSlow => write!(f, "{of} is slow to give its state at {at}, time {time}"),
            QuirkKind::StateBig => write!(f, "{of} has a large state at {at}, time {time}"),
            QuirkKind::StateStale => {
                write!(f, "{of} gives a state at {at} that nobody waits for any more, time {time}")
            }
            QuirkKind::ServingFails => write!(f, "{of} fails to begin serving at {at}, time {time}"),
            QuirkKind::ServingSlow => write!(f, "{of} is slow to begin serving at {at}, time {time}"),
            QuirkKind::ServingHangs => write!(f, "{of} takes seconds to begin serving at {at}, time {time}"),
            QuirkKind::TakeRefused => write!(f, "{of} refuses a state at {at}, time {time}"),
            QuirkKind::TakeSlow => write!(f, "{of} is slow to take a state at {at}, time {time}"),
            QuirkKind::TakeHangs => write!(f, "{of} never takes a state at {at}, time {time}"),
            QuirkKind::Corrupted => write!(f, "frame {time} from {of} comes to {at} with bits flipped"),
            QuirkKind::TimerTwice => write!(f, "timer {time} of {at} goes off twice"),
            QuirkKind::Forged => write!(f, "message {time} of {at} to {of} is forged"),
            QuirkKind::Misdelivered => write!(f, "message {time} from {of} comes to {at} in a wrong envelope, too"),
            QuirkKind::AcknowledgedLate => write!(f, "{at} acknowledges {of} late, time {time}"),
            QuirkKind::Watched => write!(f, "callers watch {of} on {at} at its event {time}"),
            QuirkKind::MoveHandlerHangs => write!(f, "the handlers of move {time} on {at} hang"),
            QuirkKind::Idles => write!(f, "instance {time} of {of} on {at} becomes idle"),
            QuirkKind::HookAsks => write!(f, "a handler at {at} asks for something at event {time} of {of}"),
            QuirkKind::ToldLate => write!(f, "{at} hears late what children say, time {time}"),
            QuirkKind::TailLost => write!(f, "{at} loses the tail to {of} as link {time} closes"),
        }
    }
}

impl Decisions {
    /// Describes the whole run in one line.
    #[must_use]
    pub fn prose(&self) -> String {
        let boots = self
            .decisions
            .iter()
            .filter(|decision| matches!(decision.act, Act::Boot { .. }))
            .count();
        let first = |at: usize| matches!(self.decisions[at].act, Act::Boot { .. });

        // Omit the initial boots, which every run has.
        let skipped = (0..boots).take_while(|at| first(*at)).count();
        let mut parts = vec![format!("{} nodes", self.setup.nodes)];
        parts.extend(self.quirks.iter().map(Quirk::to_string));
        parts.extend(self.decisions[skipped..].iter().map(|decision| decision.act.to_string()));
        parts.extend(self.violates.clone());
        parts.join(" -> ")
    }
}

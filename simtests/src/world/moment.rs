//! Protocol steps at which a fault or a request is most likely to expose a bug.

/// A protocol step that a fault can be timed to hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Batch,
    Hello,
    Stop,
    Start,
    View,
    Listing,
    Move,
    Answer,
    Boot,
    Leave,
    /// A node sends a newly declared start to a member. Only faults that target starts are timed to hit this step.
    Declaration,
    /// A node is midway through an operation with several parts, such as a save or a state transfer.
    Part,
    /// A step of a handover: a node has reported that it took a state, has committed the move, or has let the new copy
    /// serve.
    Receipt,
    /// The `Commit` message of a handover is on its way to this node, whose standby copy is about to take over.
    Commit,
}

impl Moment {
    pub(crate) const ALL: [Moment; 11] = [
        Moment::Batch,
        Moment::Hello,
        Moment::Stop,
        Moment::Start,
        Moment::View,
        Moment::Listing,
        Moment::Move,
        Moment::Answer,
        Moment::Boot,
        Moment::Leave,
        Moment::Part,
    ];

    /// How long after this step a fault may strike, in microseconds.
    pub(crate) fn lasts(self) -> u64 {
        match self {
            Moment::Boot | Moment::Leave => 2_000_000,
            Moment::Part => 200,
            Moment::Receipt | Moment::Commit => 50,
            _ => 5_000,
        }
    }
}

/// How often a run has taken one of the core's rare branches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Reached {
    /// How many steps took it.
    pub steps: u64,
    /// The time of the last such step before the faults ended, in microseconds.
    pub last: Option<u64>,
}

impl Reached {
    pub(super) fn add(&mut self, time: Option<u64>) {
        (self.steps, self.last) = (self.steps + 1, time.or(self.last));
    }
}

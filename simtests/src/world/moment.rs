//! When a fault or a request is worth more than at other times.

/// A moment at which a fault is worth more than at others.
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
    /// A member is told of a new start. No fault waits for it but those that are about starts.
    Declaration,
    /// The first of several parts is done, sent or written, and the others are not.
    Part,
    /// A node has sent that it has taken a state, has committed a move, or has let the successor serve.
    Receipt,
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

    /// For how long it stays interesting, in microseconds.
    pub(crate) fn lasts(self) -> u64 {
        match self {
            Moment::Boot | Moment::Leave => 2_000_000,
            Moment::Part => 200,
            Moment::Receipt => 50,
            _ => 5_000,
        }
    }
}

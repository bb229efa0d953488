//! A member's identity in SWIM: its incarnation, and a generation that counts how often it had to rejoin.

use crate::id::{Addr, Boot, Member, NodeId};

/// The generation of an incarnation that has left. It outranks all other generations, so no update can revive that
/// incarnation.
const LEFT_GENERATION: u32 = u32::MAX;

/// A generation that no honest node reaches.
const IMPOSSIBLE_GENERATION: u32 = 1 << 31;

/// A generation this high must be forged. Instead of adopting it, the node raises its boot, so that it never runs out
/// of generations.
pub(super) const FORGED_GENERATION: u32 = IMPOSSIBLE_GENERATION / 2;

/// Whether an update must be forged. With a generation of [`IMPOSSIBLE_GENERATION`] or more, the only honest update is
/// a leaving member's goodbye, which reports it as down.
pub(super) fn is_forged(generation: u32, is_down: bool) -> bool {
    generation >= IMPOSSIBLE_GENERATION && !(is_farewell(generation) && is_down)
}

/// Whether this generation marks an incarnation that has left.
pub(super) fn is_farewell(generation: u32) -> bool {
    generation == LEFT_GENERATION
}

/// A member's identity in SWIM. Generations stay inside this module: the rest of the node sees only the [`Member`].
#[derive(Clone, Debug)]
pub(super) struct Id {
    pub(super) node: NodeId,
    pub(super) boot: Boot,
    /// Counts rejoins: an incarnation raises it when it comes back after being declared down.
    pub(super) generation: u32,
    /// The advertised address. Comparisons of identities ignore it.
    pub(super) addr: Addr,
}

impl Id {
    pub(super) fn new(member: &Member, addr: &Addr) -> Self {
        Self { node: member.node.clone(), boot: member.boot, generation: 0, addr: addr.clone() }
    }

    pub(super) fn member(&self) -> Member {
        Member { node: self.node.clone(), boot: self.boot }
    }

    /// The identity with which this incarnation announces that it has left.
    pub(super) fn departed(&self) -> Self {
        Self { generation: LEFT_GENERATION, ..self.clone() }
    }

    pub(super) fn has_left(&self) -> bool {
        is_farewell(self.generation)
    }

    /// The same incarnation in its next generation, unless it has used them all.
    pub(super) fn next_generation(&self) -> Option<Self> {
        let generation = self.generation.checked_add(1).filter(|next| *next < IMPOSSIBLE_GENERATION)?;
        Some(Self { generation, ..self.clone() })
    }
}

impl PartialEq for Id {
    fn eq(&self, other: &Self) -> bool {
        self.generation == other.generation && self.boot == other.boot && self.node == other.node
    }
}

impl Eq for Id {}

impl foca::Identity for Id {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        self.next_generation()
    }

    fn addr(&self) -> NodeId {
        self.node.clone()
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.boot, self.generation) > (adversary.boot, adversary.generation)
    }
}

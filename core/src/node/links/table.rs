//! The open links of a node, at most one per peer name, and the rule that resolves duplicates.

use alloc::collections::BTreeMap;
use core::cmp::Ordering;

use crate::id::{Member, NodeId};

/// Identifies one connection of a node. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// The open links, keyed by the peer's name. Each carries driver data of type `T`.
#[derive(Debug)]
pub struct Table<T> {
    local: NodeId,
    open: BTreeMap<NodeId, OpenLink<T>>,
}

/// An entry of a [`Table`].
#[derive(Debug)]
pub struct OpenLink<T> {
    /// The connection.
    pub id: LinkId,
    /// The peer.
    pub member: Member,
    /// The driver's data.
    pub data: T,
    dialled: bool,
}

impl<T> Table<T> {
    /// Creates an empty table for the node named `local`.
    #[must_use]
    pub fn new(local: NodeId) -> Self {
        Self { local, open: BTreeMap::new() }
    }

    /// Offers an authenticated link, which this node has `dialled` or accepted. Returns the link that it replaces.
    ///
    /// Both ends must keep the same link. The dialling end decides first, and sends a frame if it keeps the link; the
    /// accepting end decides only after that frame. So if one node dialled both links, that node chooses. If each node
    /// dialled one, the link dialled by the node with the smaller name stays.
    ///
    /// # Errors
    /// Returns `Err(data)` if the existing link is kept. The caller must then close the new link.
    pub fn offer(&mut self, id: LinkId, member: &Member, dialled: bool, data: T) -> Result<Option<OpenLink<T>>, T> {
        let stays = |old: &OpenLink<T>| match old.member.boot.cmp(&member.boot) {
            Ordering::Equal if old.dialled == dialled => dialled,
            Ordering::Equal => old.dialled == (self.local < member.node),
            order => order == Ordering::Greater,
        };
        if self.open.get(&member.node).is_some_and(stays) {
            return Err(data);
        }

        Ok(self
            .open
            .insert(member.node.clone(), OpenLink { id, member: member.clone(), data, dialled }))
    }

    /// The open link to the node with this name, whichever incarnation of the node is connected.
    #[must_use]
    pub fn named(&self, node: &NodeId) -> Option<&OpenLink<T>> {
        self.open.get(node)
    }

    /// The open link to `member`; `None` if there is no link, or if it leads to another incarnation of the node.
    pub fn to(&mut self, member: &Member) -> Option<&mut OpenLink<T>> {
        self.open.get_mut(&member.node).filter(|link| link.member.boot == member.boot)
    }

    /// Whether `id` is the open link to `member`. Drop frames that arrive on any other link.
    #[must_use]
    pub fn is_open(&self, id: LinkId, member: &Member) -> bool {
        self.named(&member.node).is_some_and(|link| link.id == id)
    }

    /// Removes and returns the link to `member`. A link to another incarnation of the node stays.
    pub fn remove(&mut self, member: &Member) -> Option<OpenLink<T>> {
        self.to(member)?;
        self.open.remove(&member.node)
    }

    /// All open links, sorted by peer name.
    pub fn links(&self) -> impl ExactSizeIterator<Item = &OpenLink<T>> {
        self.open.values()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::id::Boot;

    fn member(name: &str, boot: u64) -> Member {
        Member { node: NodeId::new(name).unwrap(), boot: Boot(boot) }
    }

    /// Offers links, as (peer's name, peer's boot, dialled by us), to node `m`. Returns whether each was accepted.
    fn offered(links: &[(&str, u64, bool)]) -> Vec<bool> {
        let mut table = Table::new(NodeId::new("m").unwrap());
        let offer = |(at, (name, boot, ours)): (usize, &(&str, u64, bool))| {
            table.offer(LinkId(at as u64), &member(name, *boot), *ours, ()).is_ok()
        };
        links.iter().enumerate().map(offer).collect()
    }

    #[test]
    fn link_dialled_by_smaller_name_wins() {
        assert_eq!(offered(&[("z", 1, true), ("z", 1, false)]), [true, false], "ours came first, we are smaller");
        assert_eq!(offered(&[("z", 1, false), ("z", 1, true)]), [true, true], "ours came second, we are smaller");
        assert_eq!(offered(&[("a", 1, true), ("a", 1, false)]), [true, true], "theirs came second, they are smaller");
        assert_eq!(offered(&[("a", 1, false), ("a", 1, true)]), [true, false], "theirs came first, they are smaller");
    }

    #[test]
    fn dialling_side_chooses_between_its_links() {
        assert_eq!(offered(&[("z", 1, true), ("z", 1, true)]), [true, false]);
        assert_eq!(offered(&[("z", 1, false), ("z", 1, false)]), [true, true]);
    }

    #[test]
    fn link_to_newer_incarnation_wins() {
        assert_eq!(offered(&[("z", 1, true), ("z", 2, false), ("z", 1, true)]), [true, true, false]);
    }
}

//! Finds the members that cannot take over this node's children, and the children that would end if this node left.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::api::status::Difference;
use crate::config::{Distribution, HubConfig};
use crate::id::{HubId, Member, NodeId};
use crate::membership::peers::Peers;
use crate::wire::protocol::Phase;

/// A member that cannot agree with this node on a hub's shared settings, so that the two do not share the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Mismatch {
    /// The member.
    pub member: Member,
    /// The settings that differ.
    pub fields: Vec<Difference>,
}

impl Mismatch {
    /// The differences, as text.
    #[must_use]
    pub fn words(&self) -> String {
        format_differences(&self.fields)
    }
}

fn format_differences(fields: &[Difference]) -> String {
    let words = |(name, ours, theirs): &Difference| format!("{name} is {ours} here and {theirs} there");
    fields.iter().map(words).collect::<Vec<_>>().join(", ")
}

/// Children that would end if this node left a hub, though other nodes stay.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LastCopies {
    /// The hub that the children belong to.
    pub hub: HubId,
    /// The number of children that run only on this node.
    pub children: u64,
    /// The nodes that stay, each with the reason why it would not take the children.
    pub others: Vec<(NodeId, NotTaking)>,
}

/// The reason why a node would not take over the children of a leaving node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NotTaking {
    /// The node does not run the hub, or has yet to join it.
    NotInHub,
    /// The node runs the hub with other settings.
    OtherSettings(Vec<Difference>),
    /// The node is cordoned: an operator has closed it to new children.
    Cordoned,
    /// The node is draining: an operator has asked it to move its children away.
    Draining,
    /// The node's weight is 0.
    NoShare,
}

/// Whether a member would take over the children of a leaving node.
pub(crate) enum TakeoverAbility {
    Able,
    Leaving,
    Unable(NotTaking),
}

impl Peers {
    pub(crate) fn takeover_ability(&self, config: &HubConfig, member: &Member) -> TakeoverAbility {
        let Some(peer) = self.of(member) else {
            return TakeoverAbility::Unable(NotTaking::NotInHub);
        };
        // A mapping may name a node of weight 0.
        let by_weight = config.distribution != Distribution::Guided;
        TakeoverAbility::Unable(match (peer.mismatched_settings(), peer.phase()) {
            (Some(fields), _) => NotTaking::OtherSettings(fields.clone()),
            (None, None) => NotTaking::NotInHub,
            (None, Some(Phase::Leaving)) => return TakeoverAbility::Leaving,
            _ if peer.attributes.draining => NotTaking::Draining,
            _ if peer.attributes.cordoned => NotTaking::Cordoned,
            _ if by_weight && peer.attributes.weight == 0 => NotTaking::NoShare,
            // A member that is still joining also counts as taking children, because the leaving node waits for it.
            _ => return TakeoverAbility::Able,
        })
    }
}

impl fmt::Display for NotTaking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotTaking::NotInHub => f.write_str("is not in the hub"),
            NotTaking::OtherSettings(fields) => write!(f, "has other settings of it ({})", format_differences(fields)),
            NotTaking::Cordoned => f.write_str("is cordoned"),
            NotTaking::Draining => f.write_str("drains"),
            NotTaking::NoShare => f.write_str("has weight 0"),
        }
    }
}

impl fmt::Display for LastCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let children = if self.children == 1 { "child" } else { "children" };
        write!(f, "{} {children} of hub `{}` would end with this node", self.children, self.hub)?;
        if !self.others.is_empty() {
            write!(f, ", since no other takes them: {}", self.obstacles())?;
        }

        Ok(())
    }
}

impl LastCopies {
    /// Why each other node takes no child.
    pub(crate) fn obstacles(&self) -> alloc::string::String {
        Vec::from_iter(self.others.iter().map(|(node, why)| alloc::format!("{node} {why}"))).join("; ")
    }
}

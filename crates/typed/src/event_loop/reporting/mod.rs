//! Reports the node's condition to operators and handles: logs, metrics, findings, and the values that handles read.
//!
//! A file belongs here if it mainly observes the core. A sequence that a guarantee depends on does not. The reports
//! that instances send to the loop are another matter: see [`crate::shared::Report`].
//!
//! | file or folder | reports |
//! |---|---|
//! | `journal/` | the events in the hubs, as log lines and counters |
//! | `measure` | the metrics |
//! | `checkup` | the node's health, for `process-hub doctor` |
//! | `cut_off` | killed callbacks, and the tasks that moves cut off |
//! | `quorum` | each quorum's margin, and why a hub is locked |
//! | `settings` | the shared settings, and pending changes |
//! | `mismatches` | members whose settings conflict with this node's, and a hub that no other member runs |
//! | `missing_peers` | a node that serves without the peers that its disk names |
//! | `refusals` | the states on which this node has failed |
//! | `leave` | the children that end because this node leaves; a request to leave passes through here |

mod checkup;
pub(super) mod cut_off;
pub(super) mod journal;
pub(super) mod leave;
#[cfg(feature = "metrics")]
pub(super) mod measure;
pub(super) mod mismatches;
pub(super) mod missing_peers;
pub(super) mod quorum;
pub(super) mod refusals;
pub(super) mod settings;

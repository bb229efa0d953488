//! Recognises the shards of durable children. A node that is built without durable children still lists those of others.

use process_hub_core::spec::ChildSpec;

/// A shard requires the label `store:IDENTITY:KIND`.
pub const STORE_LABEL_PREFIX: &str = "store:";

/// Whether this is the label of any kind, for any store.
#[must_use]
pub fn is_store_label(label: &str) -> bool {
    label.starts_with(STORE_LABEL_PREFIX)
}

/// Whether this is the label of a kind, for any store.
#[must_use]
pub fn is_label_of(label: &str, kind: &str) -> bool {
    is_store_label(label) && label.rsplit(':').next() == Some(kind)
}

/// Whether a child of the hub is a shard, which hosts durable children of one kind. Nodes declare shards automatically,
/// so an export of the hub's children leaves them out.
#[must_use]
pub fn is_shard(spec: &ChildSpec) -> bool {
    spec.requires.iter().any(|label| is_label_of(label, spec.kind.as_str()))
        && spec.id.as_str().starts_with(&format!("{}.shard.", spec.kind))
}

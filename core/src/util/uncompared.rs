//! Keeps a value out of the comparison of states.

/// A record of the past. Equality and hashing ignore it, so that a model checker does not tell states apart by it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uncompared<T>(pub(crate) T);

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Uncompared<T> {}

impl<T> core::hash::Hash for Uncompared<T> {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}

//! Shrinking, for the simulations of typed and embedded nodes.

/// Removes the events that a failure does not need. `fails` runs a shorter list, or returns `None` to end the search.
/// Returns whether the search has finished.
pub fn remove_needless<T: Clone>(events: &mut Vec<T>, mut fails: impl FnMut(&[T]) -> Option<bool>) -> bool {
    let mut chunk = events.len().div_ceil(2);
    while chunk > 0 {
        let before = events.len();
        let mut end = events.len();
        // Remove events starting from the end, because later events cannot have caused earlier ones.
        while end > 0 {
            let start = end.saturating_sub(chunk);
            let rest = [&events[..start], &events[end..]].concat();
            match fails(&rest) {
                Some(true) => *events = rest,
                Some(false) => {}
                None => return false,
            }
            end = start;
        }

        chunk = if chunk == 1 && events.len() == before {
            0
        } else {
            chunk.min(events.len()).div_ceil(2)
        };
    }

    true
}

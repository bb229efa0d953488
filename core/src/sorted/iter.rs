//! The iterator over a range of a [`SortedMap`](super::SortedMap).

use alloc::vec::Vec;
use core::slice;

/// Yields a map's entries in the order of their keys.
#[derive(Debug)]
pub struct Iter<'a, K, V> {
    /// The remaining entries of the first chunk.
    front: slice::Iter<'a, (K, V)>,
    /// The whole chunks between `front` and `back`. None of them is empty, unless the map is.
    middle: slice::Iter<'a, Vec<(K, V)>>,
    /// The remaining entries of the last chunk.
    back: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(front: &'a [(K, V)], middle: &'a [Vec<(K, V)>], back: &'a [(K, V)]) -> Self {
        Self { front: front.iter(), middle: middle.iter(), back: back.iter() }
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { front: self.front.clone(), middle: self.middle.clone(), back: self.back.clone() }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front.len() == 0 {
            self.front = match self.middle.next() {
                Some(chunk) => chunk.iter(),
                None => core::mem::take(&mut self.back),
            };
        }
        let (key, value) = self.front.next()?;
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let first_chunk = self.middle.as_slice().first().map_or(0, Vec::len);
        (self.front.len() + first_chunk + self.back.len(), None)
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.len() == 0 {
            self.back = match self.middle.next_back() {
                Some(chunk) => chunk.iter(),
                None => core::mem::take(&mut self.front),
            };
        }
        let (key, value) = self.back.next_back()?;
        Some((key, value))
    }
}

//! A list that nearly always has one element, which it stores inline.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;
use core::ops::{Deref, DerefMut};

/// One element inline, or zero or several behind a box. A hub holds two of these for each child, so size matters: with
/// only two variants, an element that contains a pointer needs no extra word for the discriminant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SmallList<T> {
    One(T),
    #[expect(clippy::box_collection, reason = "one word, for a case that is rare")]
    Other(Option<Box<Vec<T>>>),
}

impl<T> Default for SmallList<T> {
    fn default() -> Self {
        SmallList::Other(None)
    }
}

impl<T> SmallList<T> {
    pub(crate) fn insert(&mut self, at: usize, element: T) {
        if self.is_empty() {
            *self = SmallList::One(element);
        } else {
            self.edit(|list| list.insert(at.min(list.len()), element));
        }
    }

    pub(crate) fn push(&mut self, element: T) {
        self.insert(self.len(), element);
    }

    /// Removes and returns the first element that matches `which`.
    pub(crate) fn take(&mut self, which: impl FnMut(&T) -> bool) -> Option<T> {
        let at = self.iter().position(which)?;
        match mem::take(self) {
            SmallList::One(element) => Some(element),
            other @ SmallList::Other(_) => {
                *self = other;
                self.edit(|list| Some(list.remove(at)))
            }
        }
    }

    fn edit<R>(&mut self, change: impl FnOnce(&mut Vec<T>) -> R) -> R {
        let mut list = match mem::take(self) {
            SmallList::One(element) => Vec::from([element]),
            SmallList::Other(list) => list.map_or_else(Vec::new, |list| *list),
        };
        let result = change(&mut list);
        *self = match list.len() {
            0 | 1 => list.pop().map_or_else(SmallList::default, SmallList::One),
            _ => SmallList::Other(Some(Box::new(list))),
        };
        result
    }
}

impl<T> Deref for SmallList<T> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        match self {
            SmallList::One(element) => core::slice::from_ref(element),
            SmallList::Other(list) => list.as_ref().map_or(&[], |list| list),
        }
    }
}

impl<T> DerefMut for SmallList<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            SmallList::One(element) => core::slice::from_mut(element),
            SmallList::Other(list) => list.as_mut().map_or(&mut [], |list| list),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_behaves_like_a_list() {
        let mut few = SmallList::default();
        few.push(2);
        few.insert(0, 1);
        few.push(3);
        assert_eq!(*few, [1, 2, 3]);
        assert_eq!(few.take(|n| *n == 2), Some(2));
        assert_eq!(few.take(|n| *n == 9), None);
        assert_eq!(few.take(|n| *n == 1), Some(1));
        assert_eq!(few, SmallList::One(3));
        assert_eq!(few.take(|n| *n == 3), Some(3));
        assert!(few.is_empty());
    }

    #[test]
    fn a_child_takes_little_memory() {
        assert!(mem::size_of::<super::super::Record>() <= 64);
    }
}

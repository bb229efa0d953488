//! Prints the acts of a run when it panics, and shrinks its input.
//!
//! A fuzzer's panic hook aborts the process, so no destructor runs and no panic can be caught. This module therefore
//! puts a hook of its own in front of the one that it finds.

extern crate std;

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;
use core::cell::RefCell;
use core::fmt::{self, Display};
use core::ops::Range;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::{Mutex, Once};

/// The most runs of the target in one call of [`shrink`].
const MAX_RUNS: usize = 3_000;
/// The most characters that are printed of an act. A forged message can have thousands.
const MAX_ACT_WIDTH: usize = 240;

/// Each act's words, and how many bytes of the input were left once the act was drawn.
type Acts = Mutex<Vec<(Box<dyn Display + Send>, usize)>>;

std::thread_local! {
    /// The story to which this thread has last added an act.
    static STORY: RefCell<Weak<Acts>> = const { RefCell::new(Weak::new()) };
    /// Set while `shrink` runs the target on this thread. The hook then records a panic here, and prints nothing.
    static CAUGHT: RefCell<Option<Failure>> = const { RefCell::new(None) };
}

/// The acts of one run.
#[derive(Default)]
pub(super) struct Story(Arc<Acts>);

impl Story {
    pub(super) fn add(&self, left: usize, words: impl Display + Send + 'static) {
        install_hook();
        STORY.set(Arc::downgrade(&self.0));
        if let Ok(mut acts) = self.0.lock() {
            acts.push((Box::new(words), left));
        }
    }
}

impl fmt::Debug for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Story")
    }
}

fn install_hook() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let next = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let failure = Failure::of(panic);
            let is_catching = CAUGHT.try_with(|caught| caught.borrow().is_some()).unwrap_or(false);
            if is_catching {
                return CAUGHT.set(Some(failure));
            }

            if !failure.acts.is_empty() {
                std::eprint!("\nThe acts before the panic:\n{}", fmt::from_fn(|f| failure.write_acts(f)));
            }
            next(panic);
        }));
    });
}

/// An input on which a target panics. It displays as the list of acts, the panic and the input. The format `{:#}` does
/// not shorten long acts.
#[derive(Clone, Debug, Default)]
pub struct Failure {
    bytes: Vec<u8>,
    message: String,
    /// The place of the panic in the source, which distinguishes failures.
    location: String,
    acts: Vec<String>,
    /// For each act, how many bytes follow it.
    bytes_left: Vec<usize>,
}

impl Failure {
    /// The input.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The message of the panic.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The setup and the acts before the panic, a line for each.
    pub fn acts(&self) -> &[String] {
        &self.acts
    }

    fn of(panic: &PanicHookInfo<'_>) -> Self {
        let story = STORY
            .try_with(|story| story.borrow().upgrade())
            .ok()
            .flatten()
            .unwrap_or_default();
        let acts = story
            .try_lock()
            .map(|acts| acts.iter().map(|(words, left)| (words.to_string(), *left)).unzip());
        let (acts, left) = acts.unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("a panic without a message").into();
        Self {
            bytes: Vec::new(),
            message,
            location: panic.location().map(ToString::to_string).unwrap_or_default(),
            acts,
            bytes_left: left,
        }
    }

    fn write_acts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.acts
            .iter()
            .try_for_each(|act| match act.char_indices().nth(MAX_ACT_WIDTH).filter(|_| !f.alternate()) {
                Some((end, _)) => writeln!(f, "  {}…", &act[..end]),
                None => writeln!(f, "  {act}"),
            })
    }

    /// The offsets at which the input and its acts begin or end.
    fn act_boundaries(&self) -> Vec<usize> {
        let len = self.bytes.len();
        let mut cuts: Vec<usize> = self
            .bytes_left
            .iter()
            .map(|left| len.saturating_sub(*left))
            .chain([0, len])
            .collect();

        cuts.sort_unstable();
        cuts.dedup();
        cuts
    }

    fn byte_boundaries(&self) -> Vec<usize> {
        (0..=self.bytes.len()).collect()
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_acts(f)?;
        write!(f, "panicked at {}:\n{}\nThe input has {} bytes: ", self.location, self.message, self.bytes.len())?;
        self.bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Runs `target` on `bytes`, and returns `None` if it passes. Otherwise returns the smallest input that it can find on
/// which `target` panics at the same line. It drops acts first and then bytes, in up to 3,000 runs, and prints nothing.
///
/// ```
/// use process_hub_core::driver::testing::shrink;
///
/// let target = |bytes: &[u8]| assert!(!bytes.contains(&7), "seven");
/// assert!(shrink(&[1, 2, 3], target).is_none());
/// assert_eq!(shrink(&[5, 6, 7, 8], target).unwrap().bytes(), [7]);
/// ```
pub fn shrink(bytes: &[u8], mut target: impl FnMut(&[u8])) -> Option<Failure> {
    let best = attempt(bytes.to_vec(), &mut target)?;
    let mut shrinker = Shrinker { target: &mut target, best, runs: 1 };
    let remove: Edit = |bytes, range| drop(bytes.drain(range));
    while shrinker.pass(Failure::act_boundaries, remove)
        || shrinker.pass(Failure::byte_boundaries, |bytes, range| bytes[range].fill(0))
        || shrinker.pass(Failure::byte_boundaries, remove)
    {}

    Some(shrinker.best)
}

fn attempt(bytes: Vec<u8>, target: &mut dyn FnMut(&[u8])) -> Option<Failure> {
    install_hook();
    STORY.take();

    let outer = CAUGHT.replace(Some(Failure::default()));
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| target(&bytes)));
    CAUGHT
        .replace(outer)
        .filter(|_| outcome.is_err())
        .map(|failure| Failure { bytes, ..failure })
}

type Edit = fn(&mut Vec<u8>, Range<usize>);

struct Shrinker<'a> {
    target: &'a mut dyn FnMut(&[u8]),
    best: Failure,
    runs: usize,
}

impl Shrinker<'_> {
    /// Edits the pieces between the cuts: half of them at a time, then a quarter, and in the end each alone. Returns
    /// whether an edit has kept the failure.
    fn pass(&mut self, cuts_of: fn(&Failure) -> Vec<usize>, edit: Edit) -> bool {
        let mut cuts = cuts_of(&self.best);
        let mut size = cuts.len();
        let mut has_shrunk = false;
        while size > 1 {
            size = size.div_ceil(2);
            let mut end = cuts.len() - 1;
            while end > 0 && self.runs < MAX_RUNS {
                let start = end.saturating_sub(size);
                let mut bytes = self.best.bytes.clone();
                edit(&mut bytes, cuts[start]..cuts[end]);

                if bytes != self.best.bytes && self.try_candidate(bytes) {
                    cuts = cuts_of(&self.best);
                    has_shrunk = true;
                }
                end = start.min(cuts.len() - 1);
            }
        }

        has_shrunk
    }

    fn try_candidate(&mut self, bytes: Vec<u8>) -> bool {
        self.runs += 1;
        let is_better = |next: &Failure| next.location == self.best.location && next.acts.len() <= self.best.acts.len();
        attempt(bytes, self.target)
            .filter(is_better)
            .map(|next| self.best = next)
            .is_some()
    }
}
